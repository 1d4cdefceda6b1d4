package arp

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/base/task"
	"saru/internal/kernel/nl"
	"saru/internal/kernel/rawsys"
	"saru/internal/kernel/sock"
	"saru/partition/lan"
)

const (
	// A series begins with quickAnnouncements, at least quickInterval apart, because a host that
	// misses the frame keeps sending to the old MAC.
	quickAnnouncements = 4
	quickInterval      = 100 * time.Millisecond
	// lateRepeatDelay is the pause before one more announcement, for a switch that was not forwarding
	// yet. It is keepalived's garp_master_delay. Further repeats would make clients alternate between
	// the two owners of a split.
	lateRepeatDelay = 5 * time.Second
	// refreshInterval is the longest pause. Stale ARP entries could otherwise live for hours.
	refreshInterval = 30 * time.Second
	// freshTime is for how long an announcement makes the next one a mere repeat. One takeover
	// requests several series.
	freshTime = 2 * time.Second
	// maxPacedAddrs is the most addresses on an interface whose repeats are paced. With more, no
	// switch that limits ARP would bear the first announcement, and one round would take too long.
	maxPacedAddrs = 14
)

// An AnnouncerConfig connects an Announcer to its share.
type AnnouncerConfig struct {
	Log *slog.Logger
	// LAN gives the MAC that is announced, and the router flag.
	LAN       lan.Config
	ListAddrs func() []netip.Addr
	// IsOwner reports whether this director answers for the addresses. It is called before each frame.
	IsOwner func() bool
	// MustWait reports whether the announcements must be put off.
	MustWait func() bool
	// BeforeFrames is called before each batch of announcements.
	BeforeFrames func()
}

// An Announcer tells the hosts on a LAN the MAC of some virtual addresses.
type Announcer struct {
	port   *Port
	config AnnouncerConfig
	// requests restart every series, and additions only start those of new addresses.
	requests, additions chan struct{}
	// seriesByAddr lets NoteClaim find the *series of an address.
	seriesByAddr sync.Map
	// nextMAC replaces mac when the next series begins.
	nextMAC atomicMAC

	// Only Run uses these fields. queue begins with the address that has waited longest.
	queue        []*series
	ipv4Count    int64
	forwardsIPv6 bool
	// mac is LAN.MAC, or the interface's new one.
	mac [6]byte
}

// A series is the schedule of one address.
type series struct {
	addr      netip.Addr
	sentCount int
	dueAt     time.Duration
	// freshUntil is cleared by another host's claim.
	freshUntil instant
}

// NewAnnouncer returns an Announcer that is silent until Announce is called.
func (p *Port) NewAnnouncer(c AnnouncerConfig) *Announcer {
	a := &Announcer{port: p, config: c, requests: make(chan struct{}, 1), additions: make(chan struct{}, 1), mac: [6]byte(c.LAN.MAC)}
	a.nextMAC.set(a.mac)
	return a
}

// AnnounceOwnMAC starts a series with the interface's present MAC, unless hosts send to a shared one.
func (a *Announcer) AnnounceOwnMAC() {
	if a.config.LAN.Own {
		a.nextMAC.set(a.port.ownMAC.get())
		a.Announce()
	}
}

// Announce starts a series for each address. It never blocks.
func (a *Announcer) Announce() { task.Wake(a.requests) }

// AnnounceNew is Announce for the addresses that ListAddrs has not listed before.
func (a *Announcer) AnnounceNew() { task.Wake(a.additions) }

// NoteClaim records that another host has claimed an address, so that its next announcement is urgent.
func (a *Announcer) NoteClaim(addr netip.Addr) {
	if s, ok := a.seriesByAddr.Load(addr); ok {
		s.(*series).freshUntil.set(0)
	}
}

// Run sends the announcements until ctx ends.
func (a *Announcer) Run(ctx context.Context) error {
	defer a.startSeries(nil, true)
	// The other shares need the number of addresses before a takeover.
	a.startSeries(a.config.ListAddrs(), true)
	for pause := refreshInterval; ; pause = a.sendDue() {
		select {
		case <-ctx.Done():
			return nil
		case <-a.requests:
			a.startSeries(a.config.ListAddrs(), true)
		case <-a.additions:
			a.startSeries(a.config.ListAddrs(), false)
		case <-time.After(pause):
		}
	}
}

func (a *Announcer) startSeries(addrs []netip.Addr, restartsKnown bool) {
	isListed := map[netip.Addr]bool{}
	var ipv4Count int64
	for _, addr := range addrs {
		isListed[addr] = true
		if addr.Is4() {
			ipv4Count++
		}
	}
	a.port.agent.vipCount.Add(ipv4Count - a.ipv4Count)
	a.ipv4Count = ipv4Count
	for _, s := range a.queue {
		if !isListed[s.addr] {
			a.seriesByAddr.Delete(s.addr)
		}
	}
	a.queue = nil
	lastMAC := a.mac
	a.mac = a.nextMAC.get()
	isChanged := a.mac != lastMAC
	for _, addr := range addrs {
		known, isKnown := a.seriesByAddr.LoadOrStore(addr, &series{addr: addr})
		s := known.(*series)
		if isChanged {
			s.freshUntil.set(0)
		}
		if restartsKnown || !isKnown || isChanged {
			s.restart(a.port.agent.now())
		}
		a.queue = append(a.queue, s)
	}
}

// restart begins the series anew. A request that was just sent counts, so that its reply is not put off.
func (s *series) restart(now time.Duration) {
	if s.isReplyNext() && now < s.freshUntil.get() {
		s.sentCount = 1
	} else {
		s.sentCount = 0
	}
	s.dueAt = 0
}

// sendDue sends the announcements that are due and allowed, and returns the time until the next.
func (a *Announcer) sendDue() (pause time.Duration) {
	switch {
	case !a.config.IsOwner():
		return refreshInterval
	case a.config.MustWait():
		return quickInterval
	}
	now := a.port.agent.now()
	prepare := sync.OnceFunc(a.prepareFrames)
	var waiting, sent []*series
	var firstErr error
	for _, s := range a.queue {
		if now < s.dueAt || !a.maySend(now, s) {
			waiting = append(waiting, s)
			continue
		}
		prepare()
		// A claim that crosses the frame must not be forgotten, so this comes first.
		s.freshUntil.set(now + freshTime)
		err := a.send(s)
		if errors.Is(err, unix.EAGAIN) {
			// The addresses of a large network can fill the socket's buffer.
			waiting = append(waiting, s)
			continue
		}
		firstErr = cmp.Or(firstErr, err)
		s.advance(now)
		sent = append(sent, s)
	}
	a.queue = append(waiting, sent...)
	if firstErr != nil {
		a.config.Log.Warn("cannot announce the virtual IPs", "on", a.port.config.Device, "err", firstErr)
	}
	pause = refreshInterval
	for _, s := range a.queue {
		pause = min(pause, s.dueAt-now)
	}
	return max(pause, budgetRetryInterval)
}

func (a *Announcer) maySend(now time.Duration, s *series) bool {
	vipCount := a.port.agent.vipCount.Load()
	freshUntil := s.freshUntil.get()
	isNews := freshUntil == 0 || (s.sentCount == 0 && now >= freshUntil)
	switch {
	case vipCount > maxPacedAddrs:
		return true
	case !isNews:
		return a.port.maySend(s.addr, paced)
	case vipCount > reservedForTakeover:
		// The budget is too small for these addresses, and must not delay their failover.
		return a.port.maySend(s.addr, mandatory)
	}
	return a.port.maySend(s.addr, urgent)
}

// isReplyNext reports whether the next frame is a gratuitous reply (RFC 5944 section 4.6). Those
// alternate with ARP announcements (RFC 5227 section 2.3), which some routers ignore.
func (s *series) isReplyNext() bool { return s.addr.Is4() && s.sentCount%2 == 1 }

// advance schedules the next announcement.
func (s *series) advance(now time.Duration) {
	s.sentCount++
	switch {
	case s.sentCount < quickAnnouncements:
		s.dueAt = now + quickInterval
	case s.sentCount == quickAnnouncements:
		s.dueAt = now + lateRepeatDelay
	case s.isReplyNext():
		// The late repeat and each refresh have both forms.
	default:
		s.dueAt = now + refreshInterval
	}
}

// prepareFrames calls BeforeFrames, and finds out whether the interface forwards IPv6. After an error
// the last known value counts.
func (a *Announcer) prepareFrames() {
	a.config.BeforeFrames()
	if int(a.ipv4Count) == len(a.queue) {
		return
	}
	conn, err := nl.Dial()
	if err != nil {
		return
	}
	defer conn.Close()
	if forwards, err := conn.ForwardsIPv6(a.port.ifindex); err == nil {
		a.forwardsIPv6 = forwards
	}
}

// send checks the ownership last, because preparing a frame may take longer than a lease.
func (a *Announcer) send(s *series) error {
	frame := a.makeFrame(s, a.mac)
	// After its interface was down, the socket would report that once instead of sending.
	_, _ = unix.GetsockoptInt(a.port.arpFD, unix.SOL_SOCKET, unix.SO_ERROR)
	if !a.config.IsOwner() {
		return nil
	}
	if s.addr.Is4() {
		return rawsys.Send(a.port.arpFD, frame)
	}
	// The socket is bound to ARP, so the kernel must be told this frame's type.
	return unix.Sendto(a.port.arpFD, frame, 0, &unix.SockaddrLinklayer{Ifindex: a.port.ifindex, Protocol: sock.NetworkOrder(unix.ETH_P_IPV6)})
}

func (a *Announcer) makeFrame(s *series, mac [6]byte) []byte {
	c := &a.config.LAN
	if s.addr.Is6() {
		p := sock.ND{Type: sock.NeighbourAdvertisement, Flags: ndFlagOverride, Src: s.addr, Dst: netip.IPv6LinkLocalAllNodes(), Target: s.addr, MAC: mac}
		if c.Router || a.forwardsIPv6 {
			p.Flags |= ndFlagRouter
		}
		return p.AppendFrame(nil, allNodesMAC, a.port.ownMAC.get())
	}
	p := sock.ARP{Op: sock.ARPRequest, SenderMAC: mac, SenderIP: s.addr, TargetIP: s.addr}
	if s.isReplyNext() {
		p.Op = sock.ARPReply
		p.TargetMAC = mac
	}
	return p.AppendFrame(nil, broadcastMAC, a.port.ownMAC.get())
}
