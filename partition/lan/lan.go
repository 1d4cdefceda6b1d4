package lan

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"saru/internal/limit"
	"saru/internal/nl"
	"saru/internal/sysctl"
)

// A Config names the interface, and the addresses shared on it.
type Config struct {
	Interface string
	VIPs      []netip.Prefix   // masked
	MAC       net.HardwareAddr // the shared MAC, or with Own the interface's

	// Answer reports whether this director answers a request for a virtual address.
	// sender is 0.0.0.0 or :: in a probe (RFC 5227, RFC 4862). Run's goroutines call
	// it. Nil answers none.
	Answer func(sender netip.Addr) bool

	// Own puts the virtual addresses behind the interface's own MAC. The director that
	// answers gets the frames (package forward).
	Own bool

	// Flooded, with Own, is a shared MAC that answers and announcements name instead
	// while Floods returns true. The caller joins that MAC.
	Flooded net.HardwareAddr
	Floods  func() bool

	// Speaks, unless nil, is asked right before each answer or announcement is sent, and
	// withholds it. Preparing a frame asks the kernel, which may take longer than a lease.
	Speaks func() bool

	// NoRedirects turns off ICMP redirects, for an interface that forwards packets to
	// hosts on the same LAN.
	NoRedirects bool

	// Router says that hosts use the addresses as their gateway. Advertisements then
	// carry the router flag: without it a host removes the gateway from its default
	// routers (RFC 4861 section 7.2.5).
	Router bool

	// Claimed, unless nil, is called whenever another host claims a virtual address.
	// With Own that includes other directors. Run's goroutines call it, and it must not
	// block.
	Claimed func(addr netip.Addr, mac net.HardwareAddr)

	// Changed, unless nil, is called when Run has undone another program's change, or
	// has failed to. One of Run's goroutines calls it.
	Changed func(what string)

	// Kept means that the caller maintains the LAN as a desired.Object, so Run does not.
	Kept bool

	// Changes records the changes that Close undoes. LANs that are open at the same
	// time must share it. If it is nil, this LAN is the only one, and records its
	// changes in the file State. Without that file some changes outlast a crash.
	Changes *Changes
	State   string
}

// maxFrame is more than an Ethernet frame has. Neighbour messages can be long: a
// signature alone takes more than 256 bytes (RFC 3971 section 5.2).
const maxFrame = 2048

// A LAN attaches a director to the shared network. It is a task: Run answers ARP
// requests and neighbour solicitations.
type LAN struct {
	cfg      Config
	mac      [6]byte
	ifindex  int
	ownMAC   net.HardwareAddr // of the interface at Open
	listsMAC bool             // the driver lists the shared MAC, so its loss can be seen
	handle   *netlink.Handle
	lists    *nl.Conn
	changes  *Changes
	home     string   // the network namespace that Open was called in
	arp      *os.File // also holds the membership of the shared MAC
	nd       *os.File // nil without an IPv6 address
	groups   *os.File // likewise
	ready    chan struct{}
	once     sync.Once

	arpCrowd, ndCrowd                                 *crowd
	requests, answers, conflicts, malformed, restored atomic.Uint64
}

// Open makes the addresses this host's, sets the sysctls and joins the shared
// MAC and the groups, in the network namespace of the calling thread. Nothing
// is changed if it fails.
func Open(cfg Config) (_ *LAN, err error) {
	if len(cfg.MAC) != 6 || cfg.MAC[0]&1 != 0 {
		return nil, fmt.Errorf("lan: shared MAC %q: use a unicast Ethernet address such as 02:00:5e:00:01:c9", cfg.MAC)
	}
	l := &LAN{cfg: cfg, mac: [6]byte(cfg.MAC), ready: make(chan struct{}), arpCrowd: newCrowd(), ndCrowd: newCrowd()}
	for _, v := range cfg.VIPs {
		if !v.IsValid() || v != v.Masked() || v.Addr().Is4In6() {
			return nil, fmt.Errorf("lan: virtual address %v: use an address or a network", v)
		}
	}
	ifi, err := net.InterfaceByName(cfg.Interface)
	if err != nil {
		return nil, fmt.Errorf("lan: interface %q: %w", cfg.Interface, err)
	}
	if len(ifi.HardwareAddr) != 6 {
		return nil, fmt.Errorf("lan: interface %q is not Ethernet", cfg.Interface)
	}
	l.ifindex, l.ownMAC = ifi.Index, ifi.HardwareAddr
	if l.home, err = sysctl.Namespace(); err != nil {
		return nil, fmt.Errorf("lan: %w", err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, l.Close())
		}
	}()
	if l.handle, err = netlink.NewHandle(unix.NETLINK_ROUTE); err != nil {
		return nil, fmt.Errorf("lan: open a netlink socket: %w", err)
	}
	if l.arp, err = openARP(ifi, l.mac, cfg.VIPs...); err != nil {
		return nil, fmt.Errorf("lan: join %v on %s: %w", cfg.MAC, cfg.Interface, err)
	}
	if l.lists, err = nl.Dial(); err == nil {
		l.listsMAC, err = l.hasMAC()
	}
	if err != nil {
		return nil, fmt.Errorf("lan: %w", err)
	}
	if err := l.openND(ifi); err != nil {
		return nil, fmt.Errorf("lan: IPv6 on %s: %w", cfg.Interface, err)
	}
	if l.changes = cfg.Changes; l.changes != nil {
		return l, l.changes.add(l)
	}
	if l.changes, err = OpenChanges(cfg.State); err != nil {
		return nil, err
	}
	if err = l.changes.add(l); err == nil {
		err = l.changes.undo(l)
	}
	return l, err
}

// settings are the sysctls that the addresses need.
func (l *LAN) settings() []setting {
	if !l.has4() {
		return nil
	}
	return settings(l.cfg.Interface, l.cfg.NoRedirects)
}

func (l *LAN) has4() bool {
	return slices.ContainsFunc(l.cfg.VIPs, func(v netip.Prefix) bool { return v.Addr().Is4() })
}

func (l *LAN) openND(ifi *net.Interface) (err error) {
	if !slices.ContainsFunc(l.cfg.VIPs, func(v netip.Prefix) bool { return v.Addr().Is6() }) {
		return nil
	}
	if l.nd, err = openND(ifi, l.cfg.VIPs...); err != nil {
		return err
	}
	l.groups, err = joinGroups(ifi, l.hosts6())
	return err
}

// Close undoes Open, except for changes that other LANs still need. It may be called
// twice, but not during Run.
func (l *LAN) Close() error {
	var errs []error
	if l.changes != nil {
		errs = append(errs, l.changes.drop(l))
	}
	for _, f := range []**os.File{&l.arp, &l.nd, &l.groups} {
		if *f != nil {
			errs = append(errs, (*f).Close())
			*f = nil
		}
	}
	if l.lists != nil {
		errs = append(errs, l.lists.Close())
		l.lists = nil
	}
	if l.handle != nil {
		l.handle.Close()
		l.handle = nil
	}
	return errors.Join(errs...)
}

// Ready is closed once requests are answered.
func (l *LAN) Ready() <-chan struct{} { return l.ready }

func (l *LAN) String() string { return fmt.Sprintf("lan %s %v", l.cfg.Interface, l.cfg.MAC) }

// Device returns the name of the interface.
func (l *LAN) Device() string { return l.cfg.Interface }

// Run answers requests for the virtual addresses, and maintains the addresses and
// sysctls, until ctx ends.
func (l *LAN) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return l.serve(ctx, l.arp, l.arpCrowd, l.answerARP) })
	if l.nd != nil {
		group.Go(func() error { return l.serve(ctx, l.nd, l.ndCrowd, l.answerND) })
	}
	if !l.cfg.Kept {
		group.Go(func() error { return l.keeper().Run(ctx) })
	}
	l.once.Do(func() { close(l.ready) })
	return group.Wait()
}

// serve answers the requests on one socket until ctx ends.
func (l *LAN) serve(ctx context.Context, from *os.File, hosts *crowd, answer func(frame []byte) error) error {
	stop := context.AfterFunc(ctx, func() { from.SetReadDeadline(time.Unix(1, 0)) })
	defer stop()
	buf := make([]byte, maxFrame)
	for ctx.Err() == nil {
		n, err := from.Read(buf)
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, unix.ENETDOWN):
			continue // reported once when the link goes down; the socket stays usable
		case err != nil:
			return fmt.Errorf("lan: read from %s: %w", l.cfg.Interface, err)
		}
		if !hosts.admits(ctx, buf[:n]) {
			continue
		}
		if err := answer(buf[:n]); err != nil && !lost(err) {
			return err
		}
	}
	return nil
}

// lost reports whether a send error is temporary. A missing interface counts as such:
// the link's watcher handles it.
func lost(err error) bool {
	var gone netlink.LinkNotFoundError
	return limit.IsExhausted(err) || errors.As(err, &gone) || slices.ContainsFunc([]error{unix.ENETDOWN, unix.EAGAIN, unix.ENXIO, unix.ENODEV},
		func(e error) bool { return errors.Is(err, e) })
}

func (l *LAN) isVIP(a netip.Addr) bool {
	for _, v := range l.cfg.VIPs {
		if v.Contains(a) {
			return true
		}
	}
	return false
}

// advertised returns the MAC that hosts shall send to.
func (l *LAN) advertised() [6]byte {
	if len(l.cfg.Flooded) == 6 && l.cfg.Floods() {
		return [6]byte(l.cfg.Flooded)
	}
	return l.mac
}

// isOurs reports whether advertised may return mac.
func (l *LAN) isOurs(mac [6]byte) bool { return mac == l.mac || slices.Equal(mac[:], l.cfg.Flooded) }

// conflict counts somebody else's claim to a virtual address.
func (l *LAN) conflict(addr netip.Addr, mac [6]byte) {
	l.conflicts.Add(1)
	if l.cfg.Claimed != nil {
		l.cfg.Claimed(addr, mac[:])
	}
}

// asked counts a request for a virtual address, and reports whether this
// director is the one to answer it.
func (l *LAN) asked(sender netip.Addr) bool {
	l.requests.Add(1)
	return l.cfg.Answer != nil && l.cfg.Answer(sender)
}

func (l *LAN) answerARP(frame []byte) error {
	p, err := parseARP(frame)
	if err != nil {
		l.malformed.Add(1)
		return nil
	}
	if l.isVIP(p.sender) && !l.isOurs(p.senderMAC) {
		l.conflict(p.sender, p.senderMAC)
		return nil
	}
	if p.op != opRequest || p.sender == p.target || !l.isVIP(p.target) || !unicast(p.senderMAC) || !l.asked(p.sender) {
		return nil
	}
	reply := arpPacket{op: opReply, senderMAC: l.advertised(), sender: p.target, targetMAC: p.senderMAC, target: p.sender}
	if err := l.send(l.arp, reply.appendFrame, p.senderMAC); err != nil {
		return err
	}
	l.answers.Add(1)
	return nil
}

// answerND answers a solicitation as RFC 4861 section 7.2.4 says.
func (l *LAN) answerND(frame []byte) error {
	p, err := parseND(frame)
	if err != nil {
		l.malformed.Add(1)
		return nil
	}
	claims := p.kind == advertisement && l.isVIP(p.target) || p.kind == solicitation && l.isVIP(p.src)
	if claims && !l.isOurs(p.mac) {
		claimed := p.target
		if p.kind == solicitation {
			claimed = p.src
		}
		l.conflict(claimed, p.mac)
		return nil
	}
	if p.kind != solicitation || !l.isVIP(p.target) || p.src == p.target || !l.asked(p.src) {
		return nil
	}
	reply := ndPacket{kind: advertisement, flags: flagSolicited | l.ndFlags(), src: p.target, dst: p.src, target: p.target, mac: l.advertised()}
	to := p.mac
	switch {
	case p.src == unspecified: // duplicate address detection (RFC 4862 section 5.4.3)
		reply.flags, reply.dst, to = l.ndFlags(), allNodes, multicastMAC(allNodes)
	case !unicast(to):
		to = [6]byte(frame[6:])
	}
	if !unicast(to) && reply.dst != allNodes {
		l.malformed.Add(1)
		return nil
	}
	if err := l.send(l.nd, reply.appendFrame, to); err != nil {
		return err
	}
	l.answers.Add(1)
	return nil
}

// ndFlags returns the flags that all advertisements carry.
func (l *LAN) ndFlags() byte {
	if l.cfg.Router {
		return flagRouter | flagOverride
	}
	return flagOverride
}

// source returns the MAC that frames are sent from: the interface's own,
// never the shared one.
func (l *LAN) source() (own [6]byte, err error) {
	link, err := l.handle.LinkByIndex(l.ifindex)
	if err != nil {
		return own, fmt.Errorf("lan: interface %s: %w", l.cfg.Interface, err)
	}
	mac := link.Attrs().HardwareAddr
	if len(mac) != 6 || [6]byte(mac) == l.mac && !l.cfg.Own {
		return own, fmt.Errorf("lan: interface %s has the address %v: nothing may be sent from the shared MAC", l.cfg.Interface, mac)
	}
	return [6]byte(mac), nil
}

// send sends a frame from the interface's own MAC.
func (l *LAN) send(on *os.File, appendFrame func(b []byte, dst, src [6]byte) []byte, dst [6]byte) error {
	own, err := l.source()
	if err != nil {
		return err
	}
	var buf [ndLen]byte
	return l.write(on, appendFrame(buf[:0], dst, own))
}

func (l *LAN) write(on *os.File, frame []byte) error {
	if l.cfg.Speaks != nil && !l.cfg.Speaks() {
		return nil
	}
	if _, err := on.Write(frame); err != nil {
		return fmt.Errorf("lan: send on %s: %w", l.cfg.Interface, err)
	}
	return nil
}

// Stats counts ARP packets and neighbour messages.
type Stats struct {
	Requests  uint64 // for a virtual address
	Answers   uint64 // of which this director answered
	Conflicts uint64 // other hosts' claims to a virtual address; see Config.Claimed
	Malformed uint64
	Restored  uint64 // repairs of addresses or sysctls
	Delayed   uint64 // messages delayed or refused by the rate limit
}

// Stats returns the counts since Open.
func (l *LAN) Stats() Stats {
	return Stats{
		l.requests.Load(), l.answers.Load(), l.conflicts.Load(), l.malformed.Load(), l.restored.Load(),
		l.arpCrowd.delayed() + l.ndCrowd.delayed(),
	}
}
