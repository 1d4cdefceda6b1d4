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
)

const (
	// sendRoundsPerCheck is how many times a check sends its packets if no answer comes. The
	// rounds divide the timeout evenly.
	rounds = 4
	// discardPort gets the SYN if the service has no port (RFC 863).
	discardPort = 9

	// A healthy server does not answer the ARP query or the UDP datagram. The check waits for
	// such an answer for two round trips and this long. An answer to another packet has shown
	// that the server is there, but its queues may have reordered the packets.
	arpGrace = 2 * time.Millisecond
	udpGrace = 20 * time.Millisecond

	// After a check, the prober listens for the server's ARP requests from the virtual address
	// for arpWatchIntervals of the check's intervals. Such a request fails the server for
	// arpFaultHoldIntervals intervals, because no query can show that the server was fixed.
	watchIntervals = 3
	holdIntervals  = 30
)

// A checkRun is one run of a path check on one server.
type checkRun struct {
	*health.TargetCheck
	prober *Prober
	route  *route
	// virtualFlow leads to the virtual service.
	virtualFlow flow
	// serverFlow leads to the server's own address.
	serverFlow flow
	// token is a random number by which the answers are recognized.
	token uint32
	// sentSYN is true if virtualFlow may have a half-open connection.
	sentSYN bool
	// queriesNeighbour is true if this run sends an ARP request or a neighbour solicitation.
	queriesNeighbour bool
	sockets          map[uint16]*packetSocket
	cleanups         []func()

	// seen holds the evidence so far.
	seen atomic.Uint32
	wake chan struct{}
}

// Run runs a path check (health.Path) once. It returns the server's fault, or "". An error is
// a problem of this director, and says nothing about the server.
//
// With watch, the prober listens for the server's ARP requests until the check's next runs are
// due, or until ctx ends. Without watch no later run is expected, so this run waits until the
// limit on ARP frames allows its query.
func (p *Prober) Run(ctx context.Context, probe *health.TargetCheck, watch bool) (_ Fault, err error) {
	r := &checkRun{TargetCheck: probe, prober: p, token: rand.Uint32(), sockets: map[uint16]*packetSocket{}, wake: make(chan struct{}, 1)}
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
		if r.isServerOnLink() {
			return Unreachable, nil
		}
		return "", fmt.Errorf("gateway %v: %w", r.route.nextHop, err)
	} else if err != nil {
		return "", err
	}
	if r.queriesNeighbour = r.canQueryNeighbour(); r.queriesNeighbour {
		if err := r.listenForClaims(ctx, watch); err != nil {
			return "", err
		}
	}
	if r.usesARPSchedule() {
		start := time.Now()
		if watch {
			r.queriesNeighbour, _ = p.arp.tryTurn(r.claimKey(), probe.Check.Interval, start)
		} else {
			r.queriesNeighbour = p.arp.awaitTurn(ctx, r.claimKey(), probe.Check.Interval)
		}
		if deadline = deadline.Add(time.Since(start)); r.queriesNeighbour {
			defer func() { p.arp.finishTurn(r.claimKey(), err == nil, r.hasSeen(addressDefended), time.Now()) }()
		}
	}
	if err := cmp.Or(r.exchangePackets(ctx, deadline), ctx.Err()); err != nil {
		return "", err
	}
	if r.hasSeen(addressClaimed) {
		r.route.deleteClaimedNeighbour(r.Service.Addr.Addr())
	}
	return r.diagnose(), nil
}

func (r *checkRun) server() netip.Addr { return r.Target.Addr().WithZone("") }

func (r *checkRun) isServerOnLink() bool { return r.route.nextHop == r.server() }

func (r *checkRun) isSameFamily() bool { return r.server().Is4() == r.Service.Addr.Addr().Is4() }

// usesARPSchedule reports whether the run takes turns with others to send ARP queries.
func (r *checkRun) usesARPSchedule() bool {
	return r.prober.arp != nil && r.Service.Addr.Addr().Is4() && r.canQueryNeighbour()
}

// canQueryNeighbour reports whether the server can receive ARP or neighbour discovery from
// this director, and the check is configured to test that.
func (r *checkRun) canQueryNeighbour() bool {
	path, _ := r.Check.Protocol.(*health.Path)
	return r.isServerOnLink() && r.route.hasNeighbours() && (path.ARP == nil || *path.ARP)
}

// testsServicePort reports whether the run tests a port of this protocol, and not only the
// virtual address.
func (r *checkRun) testsPort(protocol string) bool {
	return r.Service.Protocol == protocol && r.Service.Addr.Port() != 0
}

// prepare chooses the addresses, and begins to listen for answers.
func (r *checkRun) prepare() error {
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
	r.virtualFlow = flow{netip.AddrPortFrom(source, port), netip.AddrPortFrom(virtual, servicePort), 1}
	r.serverFlow = flow{netip.AddrPortFrom(ownSource, port), netip.AddrPortFrom(r.server(), servicePort), defaultHopLimit}

	for _, etherType := range slices.Compact([]uint16{etherTypeOf(virtual), etherTypeOf(r.server())}) {
		socket, release, err := r.prober.acquireSocket(etherType)
		if err != nil {
			return err
		}
		r.sockets[etherType] = socket
		r.cleanups = append(r.cleanups, release, socket.subscribe(answerKey{port: port}, r.recordAnswer), socket.subscribe(answerKey{addr: r.server()}, r.recordAnswer))
	}
	return nil
}

// chooseSource returns an address of this director that the server can answer from the virtual address.
func (r *checkRun) chooseSource() (netip.Addr, error) {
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
func (r *checkRun) addressOnClientsLAN() netip.Addr {
	all, _ := r.prober.addresses.get() // Without the list the LAN is unknown.
	return all.addrOnOtherLAN(r.Service.Addr.Addr(), r.route.link.Index)
}

// vipClaimKey returns the key of the ARP and neighbour discovery packets in which this server
// presents the virtual address as its own.
func (r *checkRun) claimKey() answerKey {
	return answerKey{addr: r.Service.Addr.Addr(), mac: r.route.nextMAC}
}

func (r *checkRun) listenForClaims(ctx context.Context, watch bool) error {
	if r.Service.Addr.Addr().Is6() {
		r.cleanups = append(r.cleanups, r.sockets[unix.ETH_P_IPV6].subscribe(r.claimKey(), r.recordAnswer))
		return nil
	}
	socket, release, err := r.prober.acquireSocket(unix.ETH_P_ARP)
	if err != nil {
		return err
	}
	r.sockets[unix.ETH_P_ARP] = socket
	unsubscribe := socket.subscribe(r.claimKey(), r.recordAnswer)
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

// exchangePackets sends the run's packets, and collects the evidence.
func (r *checkRun) exchangePackets(ctx context.Context, deadline time.Time) error {
	enough := addressAnswers
	if r.testsPort("tcp") {
		enough = portAnswers
	}
	defer r.abortHandshakes()
	start := time.Now()
	step := max(deadline.Sub(start), r.Check.Timeout/2) / rounds
	if err := r.queryNeighbour(); err != nil {
		return err
	}
	for round := 0; round < rounds && ctx.Err() == nil; round++ {
		if round == rounds/2 {
			r.switchToClientLANSource()
		}
		sent := time.Now()
		if err := r.sendRound(round); err != nil {
			return err
		}
		if r.awaitEvidence(ctx, enough, step) {
			return cmp.Or(r.awaitFaultyAnswers(ctx, time.Since(sent), step), r.confirmClaim(ctx, step))
		}
	}
	if r.sockets[etherTypeOf(r.Service.Addr.Addr())].overflowedSince(start) {
		return errors.New("a flood of ICMP, SYN or RST packets has overflowed this director's packet socket")
	}
	return r.confirmClaim(ctx, step)
}

// switchToClientLANSource makes the run send from this director's address on the clients' LAN.
// A server may route all that it sends from the virtual address to the clients' router, which
// need not know the servers' network.
func (r *checkRun) switchToClientLANSource() {
	if r.Check.Source.IsValid() || r.hasSeen(addressAnswers) {
		return
	}
	if source := r.addressOnClientsLAN(); source.IsValid() && source != r.virtualFlow.from.Addr() {
		r.resetVirtualFlow()
		r.virtualFlow.from = netip.AddrPortFrom(source, r.virtualFlow.from.Port())
	}
}

// sendRound sends the packets of one round. A healthy server sees only those of the first.
func (r *checkRun) sendRound(round int) error {
	// A server that lacks the address may route a packet back to a director, and another server
	// would answer it. A hop limit of 1 prevents that. But a server may also pass its port on to a
	// container. So later rounds allow one hop, which IPVS would not forward again, or any number
	// once the server has shown that it has the address.
	echo := r.virtualFlow
	echo.hopLimit = 1
	if round > 0 && r.testsPort("tcp") {
		if r.virtualFlow.hopLimit = 2; r.hasSeen(addressEchoes) {
			r.virtualFlow.hopLimit = defaultHopLimit
		}
	}
	// For other protocols than TCP a ping comes first. A firewall would log a SYN, or answer
	// it with an ICMP error; the rate limit could then suppress the error for a closed UDP
	// port.
	var err error
	if round > 0 || r.testsPort("tcp") {
		r.sentSYN, err = true, r.forwardToServer(r.virtualFlow.tcpPacket(flagSYN, r.token))
	}
	if round > 0 || !r.testsPort("tcp") {
		err = cmp.Or(err, r.forwardToServer(echo.echoRequest(r.token)))
	}
	if round > 0 && !r.hasSeen(serverAnswers) {
		// These packets only sharpen the diagnosis, so the director's firewall may drop them.
		_ = sendRouted(r.server(), r.serverFlow.tcpPacket(flagSYN, r.token))
		_ = sendRouted(r.server(), r.serverFlow.echoRequest(r.token))
		if r.Tunnel != nil && r.isSameFamily() {
			_ = r.forwardToServer(r.serverFlow.echoRequest(^r.token))
		}
	}
	return err
}

// forwardToServer sends a packet to the server as IPVS would.
func (r *checkRun) forwardToServer(packet []byte) error {
	if r.Tunnel != nil {
		return sendRouted(r.server(), r.serverFlow.encapsulate(r.Tunnel, packet))
	}
	return r.sockets[etherType(packet)].send(r.route, packet)
}

// queryNeighbour asks the server by ARP or neighbour discovery whether it has the virtual
// address on the LAN.
func (r *checkRun) queryNeighbour() error {
	virtual := r.Service.Addr.Addr()
	switch {
	case !r.queriesNeighbour && r.usesARPSchedule() && r.isSameFamily():
		// This run may send no ARP query. A ping does the job of the second ARP request below:
		// a server that lacks this director's MAC then asks for it from its own address, not
		// from the virtual one. The token differs, so the reply is ignored.
		return r.sockets[unix.ETH_P_IP].send(r.route, r.serverFlow.echoRequest(r.token^1))
	case !r.queriesNeighbour:
		return nil
	case virtual.Is6():
		return r.sockets[unix.ETH_P_IPV6].send(r.route, r.virtualFlow.solicitation())
	}
	socket, ownMAC := r.sockets[unix.ETH_P_ARP], mac(r.route.link.HardwareAddr)
	if !r.isSameFamily() { // The source may belong to another interface.
		return r.sendARPProbe()
	}
	// The second request teaches the server this director's MAC. Otherwise a server without
	// arp_announce would ask for it by a broadcast from the virtual address, which routers
	// believe.
	source := r.serverFlow.from.Addr()
	return cmp.Or(socket.send(r.route, arpRequestPacket(ownMAC, source, virtual)), socket.send(r.route, arpRequestPacket(ownMAC, source, r.server())))
}

// sendARPProbe asks for the virtual address without a sender's address (RFC 5227).
func (r *checkRun) sendARPProbe() error {
	return r.sockets[unix.ETH_P_ARP].send(r.route, arpRequestPacket(mac(r.route.link.HardwareAddr), netip.IPv4Unspecified(), r.Service.Addr.Addr()))
}

// confirmClaim distinguishes a host that has the address from a router with proxy ARP, whose
// MAC stands for the server's. Only the host answers an ARP probe (arp_process in
// net/ipv4/arp.c). The ARP probe cannot be the only query, since it gets past arp_filter and
// arp_ignore = 2.
func (r *checkRun) confirmClaim(ctx context.Context, limit time.Duration) error {
	if !r.queriesNeighbour || !r.hasSeen(addressClaimed) || r.hasSeen(addressDefended) || r.Service.Addr.Addr().Is6() {
		return nil
	}
	if err := r.sendARPProbe(); err != nil {
		return err
	}
	r.awaitEvidence(ctx, addressDefended, limit)
	return nil
}

// awaitSignsOfFault waits briefly for the answers that only a faulty server sends: an ARP
// reply or neighbour advertisement for the virtual address, or an ICMP error. For a UDP
// service it first sends the datagram that may cause that error.
func (r *checkRun) awaitFaultyAnswers(ctx context.Context, roundTrip, limit time.Duration) error {
	faulty, grace := addressClaimed, arpGrace
	if r.testsPort("udp") {
		datagram := r.virtualFlow
		// An ARP reply for the virtual address may turn out to be harmless, so only the ICMP
		// error ends this wait.
		datagram.hopLimit, faulty, grace = defaultHopLimit, datagramRejected, udpGrace
		if err := r.forwardToServer(datagram.udpPacket(nil, true)); err != nil {
			return err
		}
	} else if !r.queriesNeighbour {
		return nil
	}
	r.awaitEvidence(ctx, faulty, min(2*roundTrip+grace, limit))
	return nil
}

// abortHandshakes frees the server's half-open connections. If a reset is lost, they time out.
func (r *checkRun) abortHandshakes() {
	r.resetVirtualFlow()
	if r.hasSeen(serverAnswers) {
		_ = sendRouted(r.server(), r.serverFlow.tcpPacket(flagRST, r.token+1))
	}
}

func (r *checkRun) resetVirtualFlow() {
	if r.sentSYN && !r.hasSeen(portResets) {
		_ = r.forwardToServer(r.virtualFlow.tcpPacket(flagRST, r.token+1))
	}
}
