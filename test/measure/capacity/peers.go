package capacity

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"sync/atomic"
	"time"

	"saru/conntable"
	"saru/internal/base/task"
	"saru/internal/seal"
	"saru/syncproto/peer"
)

// A simulatedSyncd stands in for the syncd of a director that is not measured. It speaks the real
// protocol, with its heartbeats and repairs, but keeps no table and never touches the kernel. Real
// ones would take most of the processor, and their BPF programs would run for the measured
// director's packets too.
type simulatedSyncd struct {
	session *peer.Session
	// echo is nil until the clients are planned.
	echo    atomic.Pointer[echo]
	arrived chan struct{}
}

// A nodeTransport opens its streams in a director's namespace.
type nodeTransport struct {
	*peer.UDP
	director *director
}

func (t nodeTransport) Dial(ctx context.Context, to netip.AddrPort) (conn net.Conn, err error) {
	err = t.director.Do(func() (err error) { conn, err = t.UDP.Dial(ctx, to); return err })
	return conn, err
}

// startSimulatedSyncd starts a director's stand-in, which runs until the site is closed.
func (s *site) startSimulatedSyncd(ctx context.Context, d *director) error {
	keys, err := seal.LoadKeyring(s.keyFile)
	if err != nil {
		return err
	}
	var udp *peer.UDP
	if err := d.Do(func() (err error) {
		cfg := peer.UDPConfig{Group: peer.DefaultGroup}
		if s.System == Routed {
			// What the peers send each other costs the measured director nothing.
			cfg.Peers = []netip.AddrPort{netip.AddrPortFrom(s.measured().addr, peer.DefaultGroup.Port())}
		}
		if cfg.Interface, err = net.InterfaceByName(tapName); err == nil {
			udp, err = peer.NewUDP(cfg)
		}
		return err
	}); err != nil {
		return err
	}
	p, empty := &simulatedSyncd{arrived: make(chan struct{}, 1)}, conntable.New(1)
	p.session = peer.NewSession(peer.Config{
		Node: d.Name, Keys: keys, Clock: conntable.NewClock(conntable.NodeIDOf(d.Name)), Transport: nodeTransport{udp, d},
		Log: slog.New(slog.DiscardHandler), Deliver: p.receive, Ranked: empty.RankedCursor, Walk: empty.Walk, Len: empty.Len,
	})
	d.simulated = p
	ctx, stop := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- task.Run(ctx, nil, p.session, task.Func{Name: "echo", Do: p.sendEchoes}) }()
	d.stopSimulated = func() error {
		stop()
		return errors.Join(<-ended, udp.Close())
	}
	return nil
}

func (p *simulatedSyncd) receive(records []conntable.Record) {
	if e := p.echo.Load(); e != nil && e.add(time.Now(), records) {
		task.Wake(p.arrived)
	}
}

// sendEchoes sends each batch when it is due, until ctx ends.
func (p *simulatedSyncd) sendEchoes(ctx context.Context) error {
	var batch []conntable.Record
	for task.Await(ctx, p.arrived) {
		e := p.echo.Load()
		for at, ok := e.nextDue(); ok && task.Pause(ctx, time.Until(at)); at, ok = e.nextDue() {
			batch = e.takeBatch(batch[:0])
			p.session.Send(batch)
		}
	}
	return nil
}
