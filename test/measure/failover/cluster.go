package failover

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/vishvananda/netlink"

	"saru/internal/command/setup/request"
	labcluster "saru/test/lib/cluster"
	"saru/test/lib/datagrams"
	"saru/test/lib/lab"
)

const (
	servicePort = 9000
	flowCount   = 100
	// These are datagrams per second. Timing a failover needs a higher rate than counting the
	// losses of an hour.
	failoverRate, busyRate = 500, 100
	// waitTimeout bounds each wait. Nothing that is measured comes near it.
	waitTimeout = 60 * time.Second
)

// A cluster is the directors of one system, and a client that sends all the time.
type cluster struct {
	System
	dir     string
	lab     *lab.Lab
	members labcluster.Cluster
	ledger  *datagrams.Ledger
	stop    context.CancelFunc
	tasks   sync.WaitGroup

	stopClient context.CancelFunc
	daemons    map[string]*lab.Process

	mu        sync.Mutex
	listeners map[string]*net.UDPConn
}

// startCluster starts a cluster and waits until it serves.
func startCluster(ctx context.Context, s System, name, dir string, rate int) (*cluster, error) {
	c := &cluster{System: s, dir: filepath.Join(dir, name), ledger: &datagrams.Ledger{Flows: flowCount}, listeners: map[string]*net.UDPConn{}}
	c.daemons = map[string]*lab.Process{}
	if err := os.MkdirAll(c.dir, 0o755); err != nil {
		return nil, err
	}
	var err error
	c.lab, err = lab.New(ctx, lab.Topology{Name: name, Directors: s.directors, Clients: 1}, c.dir)
	if err != nil {
		return nil, err
	}
	c.members = labcluster.New(c.lab.Directors, s.binDir)
	ctx, c.stop = context.WithCancel(ctx)
	if err := c.members.Prepare(ctx, request.Request{ClusterName: "bench", VirtualAddrs: []string{vip}, Target: "local"}); err != nil {
		return nil, errors.Join(err, c.close())
	}
	for _, d := range c.lab.Directors {
		if err := c.startDirector(ctx, d); err != nil {
			return nil, errors.Join(err, c.close())
		}
	}
	var conns []*net.UDPConn
	if err := c.lab.Clients[0].Do(func() (err error) {
		conns, err = c.ledger.Dial(netip.AddrPortFrom(netip.MustParseAddr(vip), servicePort))
		return err
	}); err != nil {
		return nil, errors.Join(err, c.close())
	}
	sending, stopClient := context.WithCancel(ctx)
	c.stopClient = stopClient
	c.tasks.Go(func() {
		c.ledger.Send(sending, conns, rate)
		datagrams.Close(conns)
	})
	if err := c.awaitServing(ctx); err != nil {
		return nil, errors.Join(err, c.close())
	}
	return c, nil
}

// startDirector starts a director's daemon, and records the datagrams that the director
// accepts.
func (c *cluster) startDirector(ctx context.Context, d *lab.Director) error {
	var conn *net.UDPConn
	if err := d.Do(func() (err error) { conn, err = datagrams.Listen(servicePort); return err }); err != nil {
		return err
	}
	c.mu.Lock()
	c.listeners[d.Name] = conn
	c.mu.Unlock()
	c.tasks.Go(func() { c.ledger.Receive(conn, d.Name) })
	daemon, err := c.start(ctx, c, d)
	c.daemons[d.Name] = daemon
	return err
}

// awaitServing waits until no datagram is lost, and the expected number of directors accept
// some.
func (c *cluster) awaitServing(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	for quiet := 0; quiet < 3; {
		mark := time.Now()
		if err := sleep(ctx, 250*time.Millisecond); err != nil {
			return fmt.Errorf("%s does not serve: %w", c.Name, err)
		}
		s := c.ledger.Between(mark, time.Now().Add(-50*time.Millisecond))
		if s.Sent > 0 && s.Lost == 0 && len(s.By) >= c.active {
			quiet++
		} else {
			quiet = 0
		}
	}
	return sleep(ctx, c.settleTime)
}

// cutPower cuts the power of the director that gets the client's packets, which is the worst case.
// It returns that director, and how long it took until another director accepted one of its flows. It
// holds cutLock during the measurement, and leaves the director off.
func (c *cluster) cutPower(ctx context.Context, cutLock *sync.Mutex) (*lab.Director, time.Duration, error) {
	// The cut must fall anywhere between two of keepalived's advertisements.
	if err := sleep(ctx, rand.N(time.Second)); err != nil {
		return nil, 0, err
	}
	cutLock.Lock()
	measured := sync.OnceFunc(cutLock.Unlock)
	defer measured()
	// With short timing, the address may have moved during the wait for the lock.
	d, err := c.findReceivingDirector()
	if err != nil {
		return nil, 0, err
	}
	at := time.Now()
	if err := d.CutLink(); err != nil {
		return nil, 0, err
	}
	var gone sync.WaitGroup
	var goneErr error
	c.mu.Lock()
	// The open socket would keep the namespace alive.
	c.listeners[d.Name].Close()
	c.mu.Unlock()
	gone.Go(func() { goneErr = d.PowerCut() })
	defer gone.Wait()
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	for {
		if first := c.ledger.Takeover(d.Name, at); !first.IsZero() {
			measured()
			// This can take seconds.
			gone.Wait()
			return d, first.Sub(at.Round(0)), goneErr
		}
		if err := sleep(ctx, 5*time.Millisecond); err != nil {
			return nil, 0, fmt.Errorf("%s: nobody took over from %s: %w", c.Name, d.Name, err)
		}
	}
}

// findReceivingDirector returns the director whose MAC the client has for the virtual IP. If that
// one has accepted nothing, as while keepalived has two masters, it returns the busiest.
func (c *cluster) findReceivingDirector() (*lab.Director, error) {
	var neighbours []netlink.Neigh
	if err := c.lab.Clients[0].Do(func() (err error) { neighbours, err = netlink.NeighList(0, netlink.FAMILY_V4); return err }); err != nil {
		return nil, err
	}
	by := c.ledger.Between(time.Now().Add(-300*time.Millisecond), time.Now()).By
	for _, n := range neighbours {
		i := slices.IndexFunc(c.lab.Directors, func(d *lab.Director) bool { return slices.Equal(d.MAC, n.HardwareAddr) })
		if i >= 0 && n.IP.String() == vip && by[c.lab.Directors[i].Name] > 0 {
			return c.lab.Directors[i], nil
		}
	}
	return slices.MaxFunc(c.lab.Directors, func(a, b *lab.Director) int { return by[a.Name] - by[b.Name] }), nil
}

func (c *cluster) close() error {
	c.stop()
	c.mu.Lock()
	for _, conn := range c.listeners {
		conn.Close()
	}
	c.mu.Unlock()
	c.tasks.Wait()
	return c.lab.Close()
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
