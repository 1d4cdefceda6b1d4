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

	"github.com/vishvananda/netlink"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nl"
	"saru/internal/kernel/sysctl"
)

// A Config names an interface and the virtual addresses that the directors share on it.
type Config struct {
	Interface string
	// VIPs are the virtual addresses and networks. Their host bits must be zero.
	VIPs []netip.Prefix
	// MAC is the shared MAC, or the interface's own MAC if Own is set.
	MAC net.HardwareAddr

	// Answer reports whether this director answers a request for a virtual address. sender is
	// 0.0.0.0 or :: in a probe (RFC 5227, RFC 4862). Run's goroutines call Answer. If it is
	// nil, no request is answered.
	Answer func(sender netip.Addr) bool

	// AnswersFor, unless nil, is asked after Answer, and can tell the virtual addresses apart.
	// host is the source of the request's frame, or zero if nobody has asked.
	AnswersFor func(vip, sender netip.Addr, host [6]byte) bool

	// Own makes answers carry the interface's own MAC instead of a shared one. The director
	// that answers then receives all frames, and package forward passes them on.
	Own bool

	// Flooded is an optional shared MAC for use with Own. The interface receives the frames for it,
	// so that a host that still has it gets an answer to its unicast request. No answer names it.
	Flooded net.HardwareAddr

	// Speaks, unless nil, is called right before each answer or announcement is sent. If it
	// returns false, the frame is dropped. The late check is needed because preparing a frame
	// queries the kernel, which may take longer than a lease.
	Speaks func() bool

	// CallerMakesVIPsLocal keeps the virtual addresses off lo, for a caller that adds them to the
	// machine only while it serves them. As with VRRP, the reverse path filter then stays as it is.
	CallerMakesVIPsLocal bool

	// CallsFrom, unless empty, lets this host call the services that IPVS has at the single virtual
	// addresses. It names the interface whose address becomes the calls' source. If that is
	// Interface, answers from a virtual address are let in there, as direct routing needs.
	CallsFrom string

	// NoRedirects turns off ICMP redirects, for an interface that forwards packets to
	// hosts on the same LAN.
	NoRedirects bool

	// Router is set if hosts use the addresses as their gateway. Advertisements then carry the
	// router flag, without which a host removes the gateway from its default routers (RFC 4861
	// section 7.2.5). They also carry it while the interface forwards IPv6.
	Router bool

	// Claimed, unless nil, is called whenever another host claims a virtual address.
	// With Own that includes other directors. Run's goroutines call it, and it must not
	// block.
	Claimed func(addr netip.Addr, mac net.HardwareAddr)

	// Changed, unless nil, is called when Run has undone another program's change, or
	// has failed to. One of Run's goroutines calls it.
	Changed func(what string)

	// Kept is set if the caller itself restores the addresses, sysctls and memberships that
	// other programs change, by using the LAN as a desired.Object. Otherwise Run restores
	// them.
	Kept bool

	// Changes records the kernel changes that Close undoes. LANs that are open at the same
	// time must share one Changes. If it is nil, this LAN must be the only one, and records
	// its changes in the file named by State. If State is empty too, some changes cannot be
	// undone after a crash.
	Changes *Changes
	State   string
}

// maxFrameLen is the size of the read buffer, and exceeds an Ethernet frame. Neighbour discovery
// messages can be long: a signature alone takes more than 256 bytes (RFC 3971 section 5.2).
const maxFrameLen = 2048

// A LAN makes a director receive the frames for the virtual addresses on one interface. Its
// Run method answers ARP requests and neighbour solicitations for them.
type LAN struct {
	cfg Config
	// vips takes the place of cfg.VIPs, since SetVIPs changes it.
	vips    atomic.Pointer[vipList]
	ifindex int
	// knownMAC is the interface's MAC at the time of Open, or of the last Restore.
	knownMAC atomic.Pointer[[6]byte]
	// driverListsSharedMAC is set if the shared MAC appears in the interface's list of unicast
	// addresses. Only then can its removal be detected.
	driverListsSharedMAC bool
	netlinkHandle        *netlink.Handle
	netlinkDumpConn      *nl.Conn
	changes              *Changes
	// netns identifies the network namespace in which Open was called.
	netns string
	// arpSocket sends and receives ARP frames. It also holds the interface's membership of the
	// shared MAC.
	arpSocket *os.File
	// ndSocket receives neighbour discovery messages, and multicastSocket holds the multicast
	// memberships. Both are nil until there is a virtual IPv6 address. ndSocketOpened is
	// closed then.
	ndSocketOpened  chan struct{}
	ndSocket        *os.File
	multicastSocket groupSockets
	// repeater repeats the kernel's requests from a virtual address.
	repeater *requestRepeater
	// looseFilter is nil unless the reverse path filter must be made loose. changes.mu guards it.
	looseFilter *looseFilter
	// forwardsIPv6 is the last known value of the interface's sysctl.
	forwardsIPv6 atomic.Bool
	ready        chan struct{}
	readyOnce    sync.Once

	// routeQueryRound selects the addresses whose routes findLocalVIPs asks for.
	routeQueryRound atomic.Uint32

	arpLimiter, ndLimiter                                                          *senderLimiter
	vipRequestsSeen, answersSent, addressConflicts, malformedMessages, repairCount atomic.Uint64
}

// Open keeps the kernel from claiming the virtual addresses, adds them to lo, and joins the shared
// MAC and the multicast groups. It works in the network namespace of the calling thread, and changes
// nothing if it fails.
func Open(cfg Config) (_ *LAN, err error) {
	if len(cfg.MAC) != 6 || cfg.MAC[0]&1 != 0 {
		return nil, fmt.Errorf("lan: shared MAC %q: use a unicast Ethernet address such as 02:00:5e:00:01:c9", cfg.MAC)
	}
	l := &LAN{cfg: cfg, ready: make(chan struct{}), arpLimiter: newSenderLimiter(), ndLimiter: newSenderLimiter()}
	l.ndSocketOpened = make(chan struct{})
	l.vips.Store(newVIPList(cfg.VIPs))
	if err := checkVIPs(cfg.VIPs); err != nil {
		return nil, err
	}
	ifi, err := net.InterfaceByName(cfg.Interface)
	if err != nil {
		return nil, fmt.Errorf("lan: interface %q: %w", cfg.Interface, err)
	}
	if len(ifi.HardwareAddr) != 6 {
		return nil, fmt.Errorf("lan: interface %q is not Ethernet", cfg.Interface)
	}
	l.ifindex = ifi.Index
	l.knownMAC.Store(new([6]byte(ifi.HardwareAddr)))
	if l.netns, err = sysctl.NetNamespaceID(); err != nil {
		return nil, fmt.Errorf("lan: %w", err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, l.Close())
		}
	}()
	if l.netlinkHandle, err = netlink.NewHandle(unix.NETLINK_ROUTE); err != nil {
		return nil, fmt.Errorf("lan: open a netlink socket: %w", err)
	}
	if l.arpSocket, err = openARPSocket(ifi, l.joinedMAC(), cfg.VIPs...); err != nil {
		return nil, fmt.Errorf("lan: join %v on %s: %w", cfg.MAC, cfg.Interface, err)
	}
	if l.netlinkDumpConn, err = nl.Dial(); err == nil {
		l.driverListsSharedMAC, err = l.hasSharedMAC()
	}
	if err != nil {
		return nil, fmt.Errorf("lan: %w", err)
	}
	if err := l.listenForIPv6(cfg.VIPs); err != nil {
		return nil, fmt.Errorf("lan: IPv6 on %s: %w", cfg.Interface, err)
	}
	if l.repeater, err = openRequestRepeater(l); err != nil {
		return nil, fmt.Errorf("lan: watch the requests on %s: %w", cfg.Interface, err)
	}
	l.changes = cfg.Changes
	if l.changes != nil {
		return l, l.changes.addLAN(l)
	}
	if l.changes, err = OpenChanges(cfg.State); err != nil {
		return nil, err
	}
	if err = l.changes.addLAN(l); err == nil {
		err = l.changes.undoCrashLeftovers(l)
	}
	return l, err
}

func (l *LAN) ownMAC() [6]byte { return *l.knownMAC.Load() }

// vipMAC returns Config.MAC, which follows the interface's if Config.Own is set.
func (l *LAN) vipMAC() [6]byte {
	if l.cfg.Own {
		return l.ownMAC()
	}
	return [6]byte(l.cfg.MAC)
}

// joinedMAC returns the MAC whose frames arpSocket makes the interface receive.
func (l *LAN) joinedMAC() [6]byte {
	if l.cfg.Flooded != nil {
		return [6]byte(l.cfg.Flooded)
	}
	return l.vipMAC()
}

// requiredSysctls returns the sysctls that the virtual addresses need.
func (l *LAN) requiredSysctls() []sysctlSetting {
	if !l.hasIPv4VIP() {
		return nil
	}
	return ipv4Sysctls(l.cfg.Interface, l.cfg.NoRedirects, l.changes.lacksARPFilter.Load())
}

func (l *LAN) hasIPv4VIP() bool {
	return slices.ContainsFunc(l.VIPs(), func(v netip.Prefix) bool { return v.Addr().Is4() })
}

func (l *LAN) hasIPv6VIP() bool { return slices.ContainsFunc(l.VIPs(), isIPv6) }

// Close undoes Open, except for changes that other LANs still need. It may be called
// twice, but not during Run.
func (l *LAN) Close() error {
	var errs []error
	if l.changes != nil {
		errs = append(errs, l.changes.removeLAN(l))
	}
	for _, f := range []**os.File{&l.arpSocket, &l.ndSocket} {
		if *f != nil {
			errs = append(errs, (*f).Close())
			*f = nil
		}
	}
	errs = append(errs, l.multicastSocket.close())
	if l.repeater != nil {
		errs = append(errs, l.repeater.socket.Close())
		l.repeater = nil
	}
	if l.netlinkDumpConn != nil {
		errs = append(errs, l.netlinkDumpConn.Close())
		l.netlinkDumpConn = nil
	}
	if l.netlinkHandle != nil {
		l.netlinkHandle.Close()
		l.netlinkHandle = nil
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
	group.Go(func() error { return l.answerRequests(ctx, l.arpSocket, l.arpLimiter, l.answerARP) })
	group.Go(func() error { return l.answerRequests(ctx, l.repeater.socket, newSenderLimiter(), l.repeater.repeat) })
	group.Go(func() error {
		select {
		case <-l.ndSocketOpened:
			return l.answerRequests(ctx, l.ndSocket, l.ndLimiter, l.answerND)
		case <-ctx.Done():
			return nil
		}
	})
	if !l.cfg.Kept {
		group.Go(func() error { return l.newReconciler().Run(ctx) })
	}
	l.readyOnce.Do(func() { close(l.ready) })
	return group.Wait()
}

// Stats counts ARP packets and neighbour messages.
type Stats struct {
	// Requests counts the requests for a virtual address.
	Requests uint64
	// Answers counts the requests that this director answered.
	Answers uint64
	// Conflicts counts other hosts' claims to a virtual address; see Config.Claimed.
	Conflicts uint64
	// Malformed counts the messages that could not be parsed, or that named no MAC to answer
	// to.
	Malformed uint64
	// Restored counts the repairs of addresses or sysctls.
	Restored uint64
	// Delayed counts the messages that the rate limit delayed or refused.
	Delayed uint64
}

// Stats returns the counts since Open.
func (l *LAN) Stats() Stats {
	return Stats{
		l.vipRequestsSeen.Load(), l.answersSent.Load(), l.addressConflicts.Load(), l.malformedMessages.Load(), l.repairCount.Load(),
		l.arpLimiter.delayedCount() + l.ndLimiter.delayedCount(),
	}
}
