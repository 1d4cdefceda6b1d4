package fastpath_test

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/vishvananda/netlink"
	classic "golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"saru/conntable"
	"saru/internal/kernel/fastpath"
	"saru/internal/kernel/sock"
	"saru/internal/kernel/sysctl"
	"saru/internal/saru/host/services"
	"saru/ipvs"
	"saru/partition"
	"saru/partition/bpf"
	"saru/partition/forward"
	"saru/partition/nft"
	"saru/test/lib/need"
	"saru/test/lib/testnet"
)

var (
	routerMAC = net.HardwareAddr{2, 0, 0, 0, 0, 0xfe}
	sharedMAC = net.HardwareAddr{2, 0, 0x5e, 0, 1, 1}
	vip4      = netip.MustParseAddr("192.0.2.1")
	vip6      = netip.MustParseAddr("2001:db8:f::1")
	vips      = partition.Hosts(vip4, vip6)
)

// A route is how IPVS reaches the real servers of one port. The port is the route's index plus firstPort.
type route struct {
	name string
	// tap is 0 for the clients' interface, and 1 for another, which has a small MTU.
	tap           int
	method        uint32
	tunnelType    uint8
	toOtherFamily bool
	flags         uint32
	isLearned     bool
}

const (
	firstPort = 80
	smallMTU  = 1400
	// These are indexes in routes.
	direct, tunnel, directElsewhere = 0, 1, 2
)

var routes = []route{
	{name: "direct", method: conntable.FlagFwdGate, isLearned: true},
	{name: "IPIP", method: conntable.FlagFwdTunnel, isLearned: true},
	{name: "direct elsewhere", tap: 1, method: conntable.FlagFwdGate, isLearned: true},
	{name: "IPIP elsewhere", tap: 1, method: conntable.FlagFwdTunnel, isLearned: true},
	{name: "NAT", tap: 1, method: conntable.FlagFwdMasq},
	{name: "GRE", method: conntable.FlagFwdTunnel, tunnelType: ipvs.TunnelGRE},
	{name: "other family", method: conntable.FlagFwdTunnel, toOtherFamily: true},
	{name: "one packet", method: conntable.FlagFwdGate, flags: ipvs.ServiceOnePacket, isLearned: true},
}

// A setup is a way to run the fast path.
type setup struct {
	mode    string
	usesXDP bool
}

func (s setup) String() string {
	return fmt.Sprint(s.mode, "/", map[bool]string{false: "tc", true: "xdp"}[s.usesXDP])
}

var (
	forwardSetups = []setup{{"forward", false}, {"forward", true}}
	lanSetups     = append([]setup{{"flood", false}, {"flood", true}, {"single", false}, {"single", true}}, forwardSetups...)
	allSetups     = append([]setup{{"routed", false}, {"routed", true}}, lanSetups...)
)

// A director has IPVS and two taps. The kernel handles a frame to its end within the write to a tap.
type director struct {
	t    *testing.T
	ns   testnet.Namespace
	h    *netlink.Handle
	taps [2]int
	// tapFlags are further flags of the taps.
	tapFlags uint16
	ipvs     *ipvs.Client
	// capture gets the frames that XDP lets pass.
	capture int
	// clientsMAC is where clients send their frames on the first tap.
	clientsMAC net.HardwareAddr
	// path is nil on a plain director, and filter also in mode routed.
	path            *fastpath.Path
	filter          *bpf.Filter
	heartbeats      uint64
	revocationToken atomic.Uint32
}

func tapName(tap int) string { return fmt.Sprint("tap", tap) }

func hostMAC(tap, host int) net.HardwareAddr {
	return net.HardwareAddr{2, 0, 0, 0, byte(tap), byte(host)}
}

func hostAddr(is4 bool, tap, host int) netip.Addr {
	if is4 {
		return netip.AddrFrom4([4]byte{10, 8, byte(tap), byte(host)})
	}
	return netip.MustParseAddr(fmt.Sprintf("2001:db8:8:%d::%d", tap, host))
}

// These are the hosts on each tap.
const directorHost, firstServer, secondServer, routerHost = 1, 11, 12, 254

func must(t *testing.T, err error) {
	t.Helper()
	if refused, ok := errors.AsType[*ebpf.VerifierError](err); ok {
		t.Fatalf("%-30v", refused)
	} else if err != nil {
		t.Fatal(err)
	}
}

func (d *director) do(f func() error) {
	d.t.Helper()
	must(d.t, testnet.Within(d.ns, f))
}

func newPlainDirector(t *testing.T) *director { return newDirectorWithTapFlags(t, 0) }

func newDirectorWithTapFlags(t *testing.T, flags uint16) *director {
	need.IPVS(t, need.CountedClock)
	need.BPF(t)
	d := &director{t: t, tapFlags: flags, ns: testnet.NewNamespace(t), clientsMAC: hostMAC(0, directorHost)}
	d.h = testnet.Handle(t, d.ns)
	testnet.LinkUp(t, d.h, "lo", vip4.String()+"/32", vip6.String()+"/128")
	d.do(func() (err error) {
		d.ipvs, err = ipvs.Dial()
		// Two directors must give the same errors.
		return errors.Join(err, sysctl.Write("net/ipv4/icmp_ratemask", "0"), sysctl.Write("net/ipv6/icmp/ratemask", "127"),
			sysctl.Write("net/ipv6/auto_flowlabels", "0"))
	})
	t.Cleanup(func() { d.ipvs.Close() })
	for tap := range d.taps {
		d.addTap(tap)
	}
	for _, is4 := range []bool{true, false} {
		must(t, d.h.RouteAdd(&netlink.Route{Gw: hostAddr(is4, 0, routerHost).AsSlice()}))
	}
	d.do(func() (err error) {
		acceptAll := []classic.Instruction{classic.RetConstant{Val: ethernetHeaderLen}}
		d.capture, err = sock.PacketSocket{Ifindex: d.link(0).Attrs().Index, EtherType: unix.ETH_P_ALL, IgnoresOutgoing: true, Filter: acceptAll}.Open()
		return err
	})
	t.Cleanup(func() { unix.Close(d.capture) })
	forEachService(func(s ipvs.Service, r route) {
		d.change(ipvs.AddService, s, ipvs.Dest{})
		d.change(ipvs.AddDest, s, serverOf(s, r, firstServer))
		d.change(ipvs.AddDest, s, serverOf(s, r, secondServer))
	})
	return d
}

func (d *director) link(tap int) netlink.Link {
	link, err := d.h.LinkByName(tapName(tap))
	must(d.t, err)
	return link
}

func (d *director) addTap(tap int) {
	d.do(func() (err error) {
		if d.taps[tap], err = unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0); err != nil {
			return err
		}
		request, err := unix.NewIfreq(tapName(tap))
		if err != nil {
			return err
		}
		request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI | unix.IFF_VNET_HDR | d.tapFlags)
		return unix.IoctlIfreq(d.taps[tap], unix.TUNSETIFF, request)
	})
	d.t.Cleanup(func() { unix.Close(d.taps[tap]) })
	must(d.t, d.h.LinkSetHardwareAddr(d.link(tap), hostMAC(tap, directorHost)))
	must(d.t, d.h.LinkSetMTU(d.link(tap), []int{1500, smallMTU}[tap]))
	testnet.LinkUp(d.t, d.h, tapName(tap), hostAddr(true, tap, directorHost).String()+"/24", hostAddr(false, tap, directorHost).String()+"/64")
	for _, host := range []int{firstServer, secondServer, routerHost} {
		d.setNeighbour(tap, host, hostMAC(tap, host))
	}
}

func (d *director) setNeighbour(tap, host int, mac net.HardwareAddr) {
	for _, is4 := range []bool{true, false} {
		must(d.t, d.h.NeighSet(&netlink.Neigh{LinkIndex: d.link(tap).Attrs().Index, State: netlink.NUD_PERMANENT, IP: hostAddr(is4, tap, host).AsSlice(), HardwareAddr: mac}))
	}
}

func newService(vip netip.Addr, protocol uint8, routeIndex int) ipvs.Service {
	s := ipvs.Service{Family: unix.AF_INET6, Netmask: 128, Protocol: protocol, Scheduler: "rr", Addr: netip.AddrPortFrom(vip, uint16(firstPort+routeIndex))}
	if vip.Is4() {
		s.Family = unix.AF_INET
		s.Netmask = 0xffffffff
	}
	if protocol == unix.IPPROTO_UDP {
		s.Flags = routes[routeIndex].flags
	}
	return s
}

func forEachService(do func(ipvs.Service, route)) {
	for _, vip := range []netip.Addr{vip4, vip6} {
		for _, protocol := range []uint8{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
			for i, r := range routes {
				do(newService(vip, protocol, i), r)
			}
		}
	}
}

func serverOf(s ipvs.Service, r route, host int) ipvs.Dest {
	addr := hostAddr(s.Addr.Addr().Is4() != r.toOtherFamily, r.tap, host)
	return ipvs.Dest{Addr: netip.AddrPortFrom(addr, s.Addr.Port()), Forward: r.method, Weight: 1, Tunnel: ipvs.Tunnel{Type: r.tunnelType}}
}

func (d *director) change(op ipvs.Op, s ipvs.Service, server ipvs.Dest) {
	d.t.Helper()
	refused, err := d.ipvs.Apply([]ipvs.Change{{Op: op, Service: s, Dest: server}})
	must(d.t, errors.Join(err, refused[0]))
}

// newFastDirector returns a director with a fast path. On a LAN it has all clients, under a new lease.
func newFastDirector(t *testing.T, s setup, lease time.Duration) *director {
	d := newPlainDirector(t)
	d.addFastPath(s, lease)
	return d
}

func (d *director) addFastPath(s setup, lease time.Duration) {
	t := d.t
	d.do(func() (err error) {
		if d.path, err = fastpath.Open(fastpath.Config{ShareID: 1, HasFilter: s.mode != "routed", WantsXDP: s.usesXDP}); err != nil {
			return err
		}
		t.Cleanup(func() { must(t, d.path.Close()) })
		_, err = d.path.Attach([]int{d.link(0).Attrs().Index, d.link(1).Attrs().Index}, true)
		return err
	})
	var all []services.VirtualService
	forEachService(func(s ipvs.Service, _ route) { all = append(all, services.VirtualService{Service: s}) })
	must(t, d.path.SetTargets(services.ListFastPathTargets(vips, all)))
	if s.mode != "routed" {
		d.openFilter(s, lease)
	}
}

func (d *director) openFilter(s setup, lease time.Duration) {
	isSingle := s.mode == "single"
	if isSingle {
		d.do(func() error {
			relabeler, err := forward.OpenRelabeler(tapName(0), 1, vips, sharedMAC)
			if err == nil {
				d.t.Cleanup(func() { relabeler.Close() })
			}
			return err
		})
	} else {
		d.clientsMAC = sharedMAC
	}
	plan := partition.Plan{VIPs: vips, Buckets: 1, Default: partition.Division{Sense: partition.SrcPort}}
	cfg := nft.Config{Name: "saru1", ShareID: 1, Interface: tapName(0), MAC: sharedMAC, Relabeled: isSingle, Plan: plan, Lease: lease}
	if s.mode == "forward" {
		cfg.MAC = hostMAC(0, directorHost)
		cfg.Own = true
		cfg.Flooded = sharedMAC
		cfg.RevocationToken = &d.revocationToken
	}
	d.do(func() (err error) {
		d.filter, err = bpf.Open(cfg, bpf.Options{SkipsLaterPrograms: s.mode != "flood", WithoutPerfmon: true, FastPath: d.path, XDP: s.usesXDP, ForwardsInXDP: s.usesXDP})
		return err
	})
	d.t.Cleanup(func() { d.do(d.filter.Close) })
	must(d.t, d.filter.Apply(nft.Desired{Open: partition.SetOf(0), Rest: partition.SetOf(0)}))
	d.renewLease()
}

func (d *director) renewLease() {
	d.heartbeats++
	must(d.t, errors.Join(d.filter.Arm(d.heartbeats), d.filter.Confirm(d.heartbeats)))
}

// An outcome is what became of one packet.
type outcome struct {
	// frames has what left by each tap.
	frames          [2][][]byte
	wasFast, wasXDP bool
}

func (o outcome) wasForwarded() bool { return len(o.frames[0])+len(o.frames[1]) > 0 }

func (d *director) send(p packet) outcome { return d.sendFrame(0, p.marshal(d.clientsMAC)) }

func (d *director) sendFrame(tap int, frame []byte) (o outcome) {
	before := d.countFastPackets()
	_, err := unix.Write(d.taps[tap], frame)
	must(d.t, err)
	for i, fd := range d.taps {
		for _, read := range readAll(fd) {
			// Multicast is the director's own talk of IPv6.
			if frame := read[virtioHeaderLen:]; frame[0]&1 == 0 && !isReassemblyTimeout(frame) {
				clearRandomID(frame)
				o.frames[i] = append(o.frames[i], frame)
			}
		}
	}
	wasCaptured := len(readAll(d.capture)) > 0
	o.wasFast = d.countFastPackets() > before
	o.wasXDP = o.wasFast && !wasCaptured
	return o
}

func readAll(fd int) (frames [][]byte) {
	var buffer [2048]byte
	for {
		n, err := unix.Read(fd, buffer[:])
		if err != nil {
			return frames
		}
		frames = append(frames, slices.Clone(buffer[:n]))
	}
}

func (d *director) countFastPackets() uint64 {
	if d.path == nil {
		return 0
	}
	stats, err := d.path.Stats()
	must(d.t, err)
	return stats.Packets
}

// readStates returns the state and the real server of each connection.
func (d *director) readStates() map[conntable.Key]string {
	states := map[conntable.Key]string{}
	d.do(func() error {
		return ipvs.ReadConns(nil, func(e *ipvs.Entry) error {
			states[e.Key] = fmt.Sprint(e.State, " ", e.Dest)
			return nil
		})
	})
	return states
}
