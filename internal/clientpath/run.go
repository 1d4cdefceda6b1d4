package clientpath

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"saru/health"
	"saru/internal/task"
)

const (
	rounds      = 4 // A run repeats its packets, in equal parts of its timeout.
	discardPort = 9 // A SYN goes there if the service has no port (RFC 863).

	// A run that expects silence waits for two round trips and this long. The first answer shows
	// that the server is there, but its queues may have reordered the packets.
	arpGrace = 2 * time.Millisecond
	udpGrace = 20 * time.Millisecond

	// A run goes on listening for ARP requests from the virtual address for watchIntervals.
	// A request fails the server for holdIntervals, because no question shows the repair.
	watchIntervals = 3
	holdIntervals  = 30
)

// Evidence is a set of things that a run has seen.
type evidence uint32

const (
	portAccepts evidence = 1 << iota // These four are answers for the virtual address.
	portResets
	addressEchoes
	datagramRejected

	serverAnswers // The server answers at its own address.
	tunnelWorks   // It does so through the tunnel.
	tunnelRefused
	addressClaimed  // The server answers ARP or a solicitation for the virtual address.
	addressDefended // It also answers an ARP probe for that address, which a proxy does not.

	portAnswers    = portAccepts | portResets
	addressAnswers = portAnswers | addressEchoes
)

// A run is one test of one server.
type run struct {
	*health.TargetCheck
	prober   *Prober
	route    *route
	virtual  flow // It leads to the virtual service.
	own      flow // It leads to the server's own address.
	token    uint32
	sentSYN  bool // The flow to the virtual service may have a half-open connection.
	asks     bool // The run asks by ARP or neighbour discovery.
	taps     map[uint16]*tap
	cleanups []func()

	seen atomic.Uint32 // It holds evidence.
	wake chan struct{}
}

// Run tests a probe of health.Path once. It returns the server's fault, or none. An error is
// trouble of this director, and says nothing about the server.
//
// With watch, the prober listens for the server's ARP requests until the probe's next runs
// are due, or until ctx ends. Without it no later run is expected, so this one waits until the
// limit on ARP frames allows its question.
func (p *Prober) Run(ctx context.Context, probe *health.TargetCheck, watch bool) (_ Fault, err error) {
	r := &run{TargetCheck: probe, prober: p, token: rand.Uint32(), taps: map[uint16]*tap{}, wake: make(chan struct{}, 1)}
	defer func() {
		for _, cleanup := range slices.Backward(r.cleanups) {
			cleanup()
		}
	}()
	deadline := time.Now().Add(probe.Check.Timeout)
	if r.route, err = findRoute(r.server()); err != nil || r.route.local {
		return "", err // IPVS hands the packets for a local server to the director's own sockets.
	}
	if err := r.prepare(); err != nil {
		return "", err
	}
	if err := r.route.resolve(ctx, probe.Check.Timeout/2); errors.Is(err, errUnresolved) {
		if r.onLink() {
			return Unreachable, nil
		}
		return "", fmt.Errorf("gateway %v: %w", r.route.next, err)
	} else if err != nil {
		return "", err
	}
	if r.asks = r.testsClaim(); r.asks {
		if err := r.listenForClaims(ctx, watch); err != nil {
			return "", err
		}
	}
	if r.sharesARP() {
		start := time.Now()
		if watch {
			r.asks, _ = p.arp.tryTurn(r.claim(), probe.Check.Interval, start)
		} else {
			r.asks = p.arp.awaitTurn(ctx, r.claim(), probe.Check.Interval)
		}
		if deadline = deadline.Add(time.Since(start)); r.asks {
			defer func() { p.arp.finish(r.claim(), err == nil, r.has(addressDefended), time.Now()) }()
		}
	}
	if err := cmp.Or(r.exchange(ctx, deadline), ctx.Err()); err != nil {
		return "", err
	}
	if r.has(addressClaimed) {
		r.route.forgetClaim(r.Service.Addr.Addr())
	}
	return r.fault(), nil
}

func (r *run) server() netip.Addr { return r.Target.Addr().WithZone("") }

func (r *run) onLink() bool { return r.route.next == r.server() }

func (r *run) sameFamily() bool { return r.server().Is4() == r.Service.Addr.Addr().Is4() }

// sharesARP reports whether the run takes turns with others to ask by ARP.
func (r *run) sharesARP() bool {
	return r.prober.arp != nil && r.Service.Addr.Addr().Is4() && r.testsClaim()
}

// testsClaim reports whether the server can hear a question by ARP or neighbour discovery.
func (r *run) testsClaim() bool {
	path, _ := r.Check.Protocol.(*health.Path)
	return r.onLink() && r.route.hasNeighbours() && (path.ARP == nil || *path.ARP)
}

// tests reports whether the run tests a port of this protocol, and not only the address.
func (r *run) tests(protocol string) bool {
	return r.Service.Protocol == protocol && r.Service.Addr.Port() != 0
}

// prepare chooses the addresses, and begins to listen for answers.
func (r *run) prepare() error {
	port, release, err := r.prober.acquirePort()
	if err != nil {
		return err
	}
	r.cleanups = append(r.cleanups, release)
	virtual, source := r.Service.Addr.Addr(), r.Check.Source
	if !source.IsValid() {
		if source, err = r.chooseSource(); err != nil {
			return err
		}
	}
	ownSource := r.route.source
	if ownSource == virtual {
		ownSource = source
	} else if !ownSource.IsValid() {
		return fmt.Errorf("this director has no address from which to reach %v", r.server())
	}
	servicePort := cmp.Or(r.Service.Addr.Port(), discardPort)
	r.virtual = flow{netip.AddrPortFrom(source, port), netip.AddrPortFrom(virtual, servicePort), 1}
	r.own = flow{netip.AddrPortFrom(ownSource, port), netip.AddrPortFrom(r.server(), servicePort), usualHops}

	for _, etherType := range slices.Compact([]uint16{etherTypeOf(virtual), etherTypeOf(r.server())}) {
		t, release, err := r.prober.acquireTap(etherType)
		if err != nil {
			return err
		}
		r.taps[etherType] = t
		r.cleanups = append(r.cleanups, release, t.subscribe(topic{port: port}, r.note), t.subscribe(topic{addr: r.server()}, r.note))
	}
	return nil
}

// chooseSource returns an address of this director that the server can answer from the virtual address.
func (r *run) chooseSource() (netip.Addr, error) {
	virtual, source := r.Service.Addr.Addr(), r.route.source
	if source.BitLen() == virtual.BitLen() && source != virtual {
		return source, nil
	}
	all, err := r.prober.addresses.get()
	if source = all.sourceFor(virtual, r.route.link.Index); err == nil && !source.IsValid() {
		err = fmt.Errorf("%s has no address from which to reach %v; add one, or give the check a source", r.route.link.Name, virtual)
	}
	return source, err
}

// addressOnClientsLAN returns this director's address on the LAN of the virtual address, if that
// is known to be another LAN than the server's. Otherwise it returns the zero address.
func (r *run) addressOnClientsLAN() netip.Addr {
	all, _ := r.prober.addresses.get() // Without the list the LAN is unknown.
	return all.onOtherLAN(r.Service.Addr.Addr(), r.route.link.Index)
}

func (r *run) claim() topic { return topic{addr: r.Service.Addr.Addr(), mac: r.route.nextMAC} }

func (r *run) listenForClaims(ctx context.Context, watch bool) error {
	if r.Service.Addr.Addr().Is6() {
		r.cleanups = append(r.cleanups, r.taps[unix.ETH_P_IPV6].subscribe(r.claim(), r.note))
		return nil
	}
	t, release, err := r.prober.acquireTap(unix.ETH_P_ARP)
	if err != nil {
		return err
	}
	r.taps[unix.ETH_P_ARP] = t
	unsubscribe := t.subscribe(r.claim(), r.note)
	r.cleanups = append(r.cleanups, func() {
		if !watch {
			unsubscribe()
			release()
			return
		}
		watching, cancel := context.WithTimeout(ctx, watchIntervals*r.Check.Interval)
		context.AfterFunc(watching, func() {
			cancel()
			unsubscribe()
			release()
		})
	})
	return nil
}

// note turns an answer into evidence. A tap calls it.
func (r *run) note(a answer) {
	var e evidence
	switch toVirtual := a.about == r.Service.Addr.Addr(); {
	case a.kind == announced:
		r.prober.announced.Store(a.topic, time.Now())
	case a.kind == claimed:
		if e = addressClaimed; r.sharesARP() {
			r.prober.arp.suspect(a.topic)
		}
	case a.kind == defended:
		e = addressClaimed | addressDefended
	case a.kind == udpRejected && toVirtual:
		e = datagramRejected
	case a.kind == tunnelRejected && a.about == r.server() && r.Tunnel != nil:
		e = tunnelRefused
	case a.kind == echoed && a.token == ^r.token:
		e = tunnelWorks | serverAnswers
	case a.token != r.token:
	case !toVirtual:
		e = serverAnswers
	case a.kind == accepted:
		e = portAccepts
	case a.kind == reset:
		e = portResets
	case a.kind == echoed:
		e = addressEchoes
	}
	r.seen.Or(uint32(e))
	task.Wake(r.wake)
}

// has reports whether the run has seen any part of e.
func (r *run) has(e evidence) bool { return evidence(r.seen.Load())&e != 0 }

// await waits for any part of e, and reports whether it came.
func (r *run) await(ctx context.Context, e evidence, limit time.Duration) bool {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	for !r.has(e) {
		select {
		case <-r.wake:
		case <-ctx.Done():
			return false
		case <-timer.C:
			for _, t := range r.taps {
				t.flush()
			}
			return r.has(e)
		}
	}
	return true
}

// exchange sends the run's packets, and collects the evidence.
func (r *run) exchange(ctx context.Context, deadline time.Time) error {
	enough := addressAnswers
	if r.tests("tcp") {
		enough = portAnswers
	}
	defer r.abortHandshakes()
	start := time.Now()
	step := max(deadline.Sub(start), r.Check.Timeout/2) / rounds
	if err := r.askNeighbour(); err != nil {
		return err
	}
	for round := 0; round < rounds && ctx.Err() == nil; round++ {
		if round == rounds/2 {
			r.changeSource()
		}
		sent := time.Now()
		if err := r.sendRound(round); err != nil {
			return err
		}
		if r.await(ctx, enough, step) {
			return cmp.Or(r.awaitObjections(ctx, time.Since(sent), step), r.confirmClaim(ctx, step))
		}
	}
	if r.taps[etherTypeOf(r.Service.Addr.Addr())].overflowedSince(start) {
		return errors.New("a flood of ICMP, SYN or RST packets has overflowed this director's packet socket")
	}
	return r.confirmClaim(ctx, step)
}

// changeSource moves the run to this director's address on the clients' LAN. A server may route
// all that it sends from the virtual address to the clients' router, which need not know the
// servers' network.
func (r *run) changeSource() {
	if r.Check.Source.IsValid() || r.has(addressAnswers) {
		return
	}
	if source := r.addressOnClientsLAN(); source.IsValid() && source != r.virtual.from.Addr() {
		r.resetVirtual()
		r.virtual.from = netip.AddrPortFrom(source, r.virtual.from.Port())
	}
}

// sendRound sends the packets of one round. A healthy server sees only those of the first.
func (r *run) sendRound(round int) error {
	// A server that lacks the address may route a packet back to a director, and another server
	// would answer it. A hop limit of 1 prevents that. But a server may also pass its port on to a
	// container. So later rounds allow one hop, which IPVS would not forward again, or any number
	// once the server has shown that it has the address.
	echo := r.virtual
	echo.hops = 1
	if round > 0 && r.tests("tcp") {
		if r.virtual.hops = 2; r.has(addressEchoes) {
			r.virtual.hops = usualHops
		}
	}
	// Outside TCP a ping comes first. A firewall would log a SYN, or spend an ICMP error on it that
	// a closed UDP port then lacks.
	var err error
	if round > 0 || r.tests("tcp") {
		r.sentSYN, err = true, r.forward(r.virtual.tcp(flagSYN, r.token))
	}
	if round > 0 || !r.tests("tcp") {
		err = cmp.Or(err, r.forward(echo.echo(r.token)))
	}
	if round > 0 && !r.has(serverAnswers) {
		// These packets only sharpen the diagnosis, so the director's firewall may drop them.
		_ = sendRouted(r.server(), r.own.tcp(flagSYN, r.token))
		_ = sendRouted(r.server(), r.own.echo(r.token))
		if r.Tunnel != nil && r.sameFamily() {
			_ = r.forward(r.own.echo(^r.token))
		}
	}
	return err
}

// forward sends a packet to the server as IPVS would.
func (r *run) forward(packet []byte) error {
	if r.Tunnel != nil {
		return sendRouted(r.server(), r.own.encapsulate(r.Tunnel, packet))
	}
	return r.taps[etherType(packet)].send(r.route, packet)
}

// askNeighbour asks the server whether it has the virtual address on the LAN.
func (r *run) askNeighbour() error {
	virtual := r.Service.Addr.Addr()
	switch {
	case !r.asks && r.sharesARP() && r.sameFamily():
		// This ping does the job of the second question below: a server that has forgotten this
		// director asks for it from its own address. Its token is no evidence.
		return r.taps[unix.ETH_P_IP].send(r.route, r.own.echo(r.token^1))
	case !r.asks:
		return nil
	case virtual.Is6():
		return r.taps[unix.ETH_P_IPV6].send(r.route, r.virtual.solicitation())
	}
	t, own := r.taps[unix.ETH_P_ARP], mac(r.route.link.HardwareAddr)
	if !r.sameFamily() { // The source may belong to another interface.
		return r.sendARPProbe()
	}
	// The second question teaches the server this director's MAC. Otherwise a server without
	// arp_announce would ask for it by a broadcast from the virtual address, which routers believe.
	source := r.own.from.Addr()
	return cmp.Or(t.send(r.route, arpQuestion(own, source, virtual)), t.send(r.route, arpQuestion(own, source, r.server())))
}

// sendARPProbe asks for the virtual address without a sender's address (RFC 5227).
func (r *run) sendARPProbe() error {
	return r.taps[unix.ETH_P_ARP].send(r.route, arpQuestion(mac(r.route.link.HardwareAddr), netip.IPv4Unspecified(), r.Service.Addr.Addr()))
}

// confirmClaim separates a host that has the address from a router with proxy ARP, whose MAC
// stands for the server's. Only the first answers a probe (arp_process in net/ipv4/arp.c). The
// probe cannot be the only question, since it gets past arp_filter and arp_ignore = 2.
func (r *run) confirmClaim(ctx context.Context, limit time.Duration) error {
	if !r.asks || !r.has(addressClaimed) || r.has(addressDefended) || r.Service.Addr.Addr().Is6() {
		return nil
	}
	if err := r.sendARPProbe(); err != nil {
		return err
	}
	r.await(ctx, addressDefended, limit)
	return nil
}

// awaitObjections waits for the answers that only a faulty server sends.
func (r *run) awaitObjections(ctx context.Context, roundTrip, limit time.Duration) error {
	objection, grace := addressClaimed, arpGrace
	if r.tests("udp") {
		datagram := r.virtual
		// A claim may be harmless, so it does not end this wait.
		datagram.hops, objection, grace = usualHops, datagramRejected, udpGrace
		if err := r.forward(datagram.udp(nil, true)); err != nil {
			return err
		}
	} else if !r.asks {
		return nil
	}
	r.await(ctx, objection, min(2*roundTrip+grace, limit))
	return nil
}

// abortHandshakes frees the server's half-open connections. If a reset is lost, they time out.
func (r *run) abortHandshakes() {
	r.resetVirtual()
	if r.has(serverAnswers) {
		_ = sendRouted(r.server(), r.own.tcp(flagRST, r.token+1))
	}
}

func (r *run) resetVirtual() {
	if r.sentSYN && !r.has(portResets) {
		_ = r.forward(r.virtual.tcp(flagRST, r.token+1))
	}
}

// claimFault returns the way in which the server claims the virtual address, if it does.
func (r *run) claimFault() Fault {
	switch {
	case r.has(addressDefended), !r.asks && r.sharesARP() && r.prober.arp.claims(r.claim()):
		return AnswersARP
	case r.has(addressClaimed) && r.Service.Addr.Addr().Is6():
		return AnswersSolicitations
	case r.prober.announcedWithin(r.claim(), holdIntervals*r.Check.Interval):
		return AnnouncesByARP
	}
	return ""
}

// fault concludes from the evidence. A claim comes first, since it harms the other servers' clients.
// But no client asks for the address on a LAN that only leads to the servers.
func (r *run) fault() Fault {
	if fault := r.claimFault(); fault != "" && !r.addressOnClientsLAN().IsValid() {
		return fault
	}
	is4 := r.Service.Addr.Addr().Is4()
	switch {
	case r.has(portAccepts) && r.tests("tcp"):
		return ""
	case r.has(portResets) && r.tests("tcp"), r.has(datagramRejected):
		return NotListening
	case r.has(addressAnswers) && r.tests("tcp"):
		return PortFiltered
	case r.has(addressAnswers):
		return ""
	case r.has(tunnelWorks):
		return NoAddress
	case r.has(tunnelRefused):
		return NoTunnel
	case !r.has(serverAnswers) && r.tests("tcp"):
		return NoAnswer
	case !r.has(serverAnswers):
		return "" // Its firewall may admit nothing but the service, and UDP need not answer.
	case r.Tunnel != nil && is4:
		return TunnelSilent4
	case r.Tunnel != nil:
		return TunnelSilent6
	case !r.onLink():
		return BehindRouter
	}
	return NoAddress
}
