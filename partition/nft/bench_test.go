package nft_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"
	"unsafe"

	"github.com/cilium/ebpf/asm"
	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/partition"
	"saru/partition/forward"
	"saru/partition/nft"
)

// BenchmarkAdmission measures a packet's CPU cost from the sender's system call to the
// receiver's. All of it runs on one thread, because the kernel does the receiver's work during
// the sender's call. The packet paths take turns, so that the machine's other load affects all
// alike. The figures are medians.
//
//	ns-none, ns-admitted   taken by a socket, without any table and by ours
//	admitted/none          their ratio
//	cluster/none           of iptables -m cluster, which asks connection tracking
//	queue/none             of package queue; the process's CPU, its readers' too
//	own/none               of package forward, a frame of an own bucket
//	ns-refused, ns-dropped another director's: refused at ingress, and by the
//	                       same rules in the input hook
//	ns-unclustered         refused by -m cluster
//	ns-first               dropped by the first and only rule of the input hook
//	refused/dropped        the ratio of what each costs beyond a frame that no
//	                       protocol wants: the goal is below 0.5
//	ns-handed              handed to another director by package forward
func BenchmarkAdmission(b *testing.B) {
	for _, c := range []struct {
		name string
		plan partition.Plan
		size int
	}{
		{"UDP-64", plainPlan(), 64},
		{"UDP-1400", plainPlan(), 1400},
		{"UDP-64-services", persistentPlan(200), 64},
	} {
		b.Run(c.name, func(b *testing.B) {
			ways := newPacketPaths(b, pathNames, c.plan, c.size, false)
			cost := make(map[string][]float64)
			for b.Loop() {
				for _, w := range ways {
					packets := 8192
					// Send fewer packets here, since each batch waits for a reader to be
					// scheduled.
					if w.name == "queue" {
						packets = 512
					}
					cost[w.name] = append(cost[w.name], w.run(b, packets))
				}
			}
			ns := func(name string) float64 { return median(cost[name]) }
			// The time of one iteration is meaningless here.
			b.ReportMetric(0, "ns/op")
			for _, w := range ways {
				b.ReportMetric(ns(w.name), "ns-"+w.name)
			}
			for _, name := range []string{"admitted", "cluster", "queue", "own"} {
				if _, tried := cost[name]; tried {
					b.ReportMetric(ns(name)/ns("none"), name+"/none")
				}
			}
			b.ReportMetric((ns("refused")-ns("nothing"))/(ns("dropped")-ns("nothing")), "refused/dropped")
		})
	}
}

// BenchmarkBackends compares the backends as BenchmarkAdmission does, for datagrams of
// 64 bytes that arrive as from a network card. Each turn tries all ways in a new order,
// and each figure is the median of the turns' figures.
//
//	none                     taken by a socket without a filter
//	admitted, refused        by nftables
//	tc, tc-refused           by package bpf
//	xdp, xdp-refused         by package bpf with XDP
//	cluster, unclustered     by iptables -m cluster, if the kernel has it
//	tc-floor, …-refused      by a program that admits or drops without looking
//	xdp-floor-refused        likewise; "none" has such a program that passes
//
//	ns-WAY, Mpps-WAY   the director's part: less a frame that never leaves the relay
//	WAY/refused        the ratio of those parts
//	WAY/none           the ratio of the whole paths, the sender included
func BenchmarkBackends(b *testing.B) {
	names := []string{
		"sender", "none", "admitted", "tc", "xdp", "cluster", "tc-floor",
		"refused", "tc-refused", "xdp-refused", "unclustered", "tc-floor-refused", "xdp-floor-refused",
	}
	for _, services := range []uint16{0, 10, 200} {
		b.Run(fmt.Sprint("services=", services), func(b *testing.B) {
			ways := newPacketPaths(b, names, persistentPlan(services), 64, true)
			figures := map[string][]float64{}
			note := func(unit string, v float64) { figures[unit] = append(figures[unit], v) }
			for b.Loop() {
				ns := map[string]float64{}
				for _, i := range rand.Perm(len(ways)) {
					ways[i].run(b, 64) // warms the caches
					ns[ways[i].name] = ways[i].run(b, 1024)
				}
				for _, w := range ways[1:] {
					part := ns[w.name] - ns["sender"]
					note("ns-"+w.name, part)
					note("Mpps-"+w.name, 1000/part)
					if w.in != nil {
						note(w.name+"/none", ns[w.name]/ns["none"])
					} else {
						note(w.name+"/refused", part/(ns["refused"]-ns["sender"]))
					}
				}
			}
			b.ReportMetric(0, "ns/op")
			for unit, all := range figures {
				b.ReportMetric(median(all), unit)
			}
		})
	}
}

func plainPlan() partition.Plan { return testConfig(time.Minute).Plan }

// persistentPlan returns a plan in which the packets belong to one of many services that are
// divided by source address.
func persistentPlan(services uint16) partition.Plan {
	p := plainPlan()
	for i := range services {
		p.Services = append(p.Services, partition.Service{
			VIP: partition.Hosts(vip)[0], Port: port + i, Sense: partition.SrcAddr, Bits4: 24,
		})
	}
	return p
}

func median(v []float64) float64 {
	slices.Sort(v)
	return v[len(v)/2]
}

// A packetPath is one measured case: a client, a link, and a director that treats the packets
// in one way.
type packetPath struct {
	name string
	out  *batch
	// in is nil if no socket receives the packets.
	in *batch
	// received is how many packets of a batch the socket receives.
	received int
	// clock selects whose CPU time is measured.
	clock int32
}

var bpfBackends = map[string]backend{"tc": openTC, "xdp": openXDP}

var pathNames = []string{
	"nothing", "none", "admitted", "cluster", "queue", "own", "refused", "dropped", "unclustered", "first", "handed",
}

// newPacketPaths returns the named paths. The packets of a batch have different source ports.
// See connectViaXDP for byDriver.
func newPacketPaths(b *testing.B, names []string, plan partition.Plan, size int, byDriver bool) []*packetPath {
	client := newHost(b, "client")
	var ways []*packetPath
	for i, name := range names {
		d := newHost(b, name)
		w := &packetPath{name: name, clock: unix.CLOCK_THREAD_CPUTIME_ID}
		device := fmt.Sprint("eth", i)
		if byDriver {
			client.connectViaXDP(d, device, name == "sender")
		} else {
			client.connect(d, device)
		}
		if byDriver && !strings.HasPrefix(name, "xdp") {
			d.runXDP(passAll)
		}
		d.run("ip addr add 10.9.0.100/32 dev lo")
		d.run("ip route add default dev eth0")
		to := d.mac("eth0")
		switch name {
		case "admitted":
			to = sharedMAC.String()
			d.openNftFilter(b, plan, partition.FullSet(plan.Buckets))
		case "refused":
			to = sharedMAC.String()
			d.openNftFilter(b, plan, partition.Set{})
		case "tc", "xdp":
			to = sharedMAC.String()
			d.openFilterWithPlan(b, bpfBackends[name], plan, partition.FullSet(plan.Buckets))
		case "tc-refused", "xdp-refused":
			to = sharedMAC.String()
			d.openFilterWithPlan(b, bpfBackends[strings.TrimSuffix(name, "-refused")], plan, partition.Set{})
		case "tc-floor":
			to = sharedMAC.String()
			d.runTC(asm.Mov.Imm(asm.R2, unix.PACKET_HOST), asm.FnSkbChangeType.Call())
		case "tc-floor-refused":
			to = sharedMAC.String()
			d.runTC(asm.Mov.Imm(asm.R0, int32(netlink.TC_ACT_SHOT)))
		case "xdp-floor-refused":
			d.runXDP(dropAll)
		case "dropped":
			d.openNftFilter(b, plan, partition.Set{})
			d.run("nft delete chain inet saru ingress")
			d.run("nft delete table netdev saru")
			d.run("ip link set eth0 address " + sharedMAC.String())
			to = sharedMAC.String()
		case "queue":
			to = sharedMAC.String()
			w.clock = unix.CLOCK_PROCESS_CPUTIME_ID
			d.openFilterWithPlan(b, openQueues, plan, partition.FullSet(plan.Buckets))
		case "own", "handed":
			d.openForwarder(b, plan, name == "own")
		case "cluster", "unclustered":
			if err := d.addClusterMatch(name == "cluster"); err != nil {
				b.Log("no match \"cluster\" of iptables: ", err)
				continue
			}
		case "first":
			d.run("nft add table inet other")
			d.run("nft add chain inet other input { type filter hook input priority 0 ; }")
			d.run("nft add rule inet other input ip daddr 10.9.0.100 drop")
		}
		w.out = newBatch(makeFrames(b, client.mac(device), to, name == "nothing", size))
		client.do(func() (err error) {
			ifi, err := net.InterfaceByName(device)
			if err != nil {
				return err
			}
			w.out.fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0)
			if err != nil {
				return err
			}
			b.Cleanup(func() { unix.Close(w.out.fd) })
			return errors.Join(
				unix.SetsockoptInt(w.out.fd, unix.SOL_PACKET, unix.PACKET_QDISC_BYPASS, 1),
				unix.Bind(w.out.fd, &unix.SockaddrLinklayer{Ifindex: ifi.Index}))
		})
		if slices.Contains([]string{"none", "admitted", "cluster", "queue", "own", "tc", "xdp", "tc-floor"}, name) {
			w.received = len(w.out.headers)
			w.in = newBatch(makeBuffers(w.received, size))
			d.do(func() (err error) {
				w.in.fd, err = unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
				if err != nil {
					return err
				}
				b.Cleanup(func() { unix.Close(w.in.fd) })
				return unix.Bind(w.in.fd, &unix.SockaddrInet4{Port: int(port), Addr: vip.As4()})
			})
		}
		ways = append(ways, w)
	}
	return ways
}

// openNftFilter opens an nftables filter with a lease and the given buckets.
func (h *host) openNftFilter(b *testing.B, plan partition.Plan, share partition.Set) {
	h.openFilterWithPlan(b, openNftables, plan, share)
}

func (h *host) openFilterWithPlan(b *testing.B, open backend, plan partition.Plan, share partition.Set) {
	cfg := testConfig(time.Hour)
	cfg.Plan = plan
	h.openLeasedFilter(b, open, cfg, share)
}

func (h *host) openLeasedFilter(b testing.TB, open backend, cfg nft.Config, share partition.Set) filter {
	var f filter
	h.do(func() (err error) {
		f, err = open(cfg)
		return err
	})
	b.Cleanup(func() { f.Close() })
	if err := errors.Join(f.Apply(nft.Desired{Open: share, Rest: share}), f.Arm(1), f.Confirm(1)); err != nil {
		b.Fatal(err)
	}
	return f
}

// openForwarder opens a filter and a Forwarder for frames to the interface's own MAC. If all
// is set, the director has all buckets. Otherwise it forwards every frame.
func (h *host) openForwarder(b *testing.B, plan partition.Plan, all bool) {
	cfg := testConfig(time.Hour)
	cfg.Plan, cfg.Own = plan, true
	cfg.MAC, _ = net.ParseMAC(h.mac("eth0"))
	share, other := partition.FullSet(plan.Buckets), partition.Set{}
	if !all {
		share, other = other, share
	}
	h.openLeasedFilter(b, openNftables, cfg, share)
	h.do(func() error {
		f, err := forward.Open(cfg, nil)
		if err == nil {
			b.Cleanup(func() { f.Close() })
			err = f.Set(forward.RoutesOf(share, share, []forward.Director{{MAC: nft.MAC{2, 0, 0, 0, 0, 9}, Open: other, Rest: other}}))
		}
		return err
	})
}

// addClusterMatch adds an early rule that drops packets by the match "cluster" of iptables
// (linux/netfilter/xt_cluster.h). This host stands for both of two nodes if ours is set, and
// otherwise for neither.
func (h *host) addClusterMatch(ours bool) error {
	// The struct holds the number of nodes, their mask, the seed and the flags.
	info := make([]byte, 16)
	binary.NativeEndian.PutUint32(info, 2)
	if ours {
		binary.NativeEndian.PutUint32(info[4:], 3)
	}
	binary.NativeEndian.PutUint32(info[8:], 0x5a17)
	// This flag inverts the match.
	binary.NativeEndian.PutUint32(info[12:], 1)
	return h.try(func() error {
		c, err := nftables.New()
		if err != nil {
			return err
		}
		t := c.AddTable(&nftables.Table{Name: "cluster", Family: nftables.TableFamilyIPv4})
		ch := c.AddChain(&nftables.Chain{
			Name: "prerouting", Table: t, Type: nftables.ChainTypeFilter,
			Hooknum: nftables.ChainHookPrerouting, Priority: nftables.ChainPriorityMangle,
		})
		c.AddRule(&nftables.Rule{Table: t, Chain: ch, Exprs: []expr.Any{
			&expr.Match{Name: "cluster", Info: (*xt.Unknown)(&info)}, &expr.Verdict{Kind: expr.VerdictDrop},
		}})
		return c.Flush()
	})
}

// connect adds a veth pair between device and another host's eth0.
func (h *host) connect(to *host, device string) {
	h.t.Helper()
	h.do(func() error {
		link := &netlink.Veth{LinkAttrs: netlink.NewLinkAttrs(), PeerName: "eth0", PeerNamespace: netlink.NsFd(to.ns)}
		link.Name = device
		return errors.Join(netlink.LinkAdd(link), netlink.LinkSetUp(link))
	})
	to.run("ip link set eth0 up")
}

// makeFrames returns one batch of datagrams to the VIP. If unwanted is set, the frames have an
// EtherType that no protocol handles.
func makeFrames(t testing.TB, from, to string, unwanted bool, size int) [][]byte {
	src, err := net.ParseMAC(from)
	if err != nil {
		t.Fatal(err)
	}
	dst, err := net.ParseMAC(to)
	if err != nil {
		t.Fatal(err)
	}
	ether := uint16(unix.ETH_P_IP)
	if unwanted {
		ether = 0x88b5 // for local experiments (IEEE 802)
	}
	var all [][]byte
	for i := range uint16(64) {
		data := make([]byte, size)
		udp := binary.BigEndian.AppendUint16(encodePorts(20000+i, port), uint16(8+size))
		h := ipv4Header(1+i, netip.MustParseAddr("192.0.2.7"), vip, partition.UDP, 8+size)
		binary.BigEndian.PutUint16(h[10:], checksum(h))
		head := binary.BigEndian.AppendUint16(slices.Concat(dst, src), ether)
		all = append(all, slices.Concat(head, h, udp, []byte{0, 0}, data))
	}
	return all
}

func makeBuffers(n, size int) [][]byte {
	all := make([][]byte, n)
	for i := range all {
		all[i] = make([]byte, size)
	}
	return all
}

// run sends packets and returns the nanoseconds of CPU that each took.
func (w *packetPath) run(b *testing.B, packets int) float64 {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	start := cpuTime(b, w.clock)
	for sent := 0; sent < packets; sent += len(w.out.headers) {
		w.out.transfer(b, unix.SYS_SENDMMSG, len(w.out.headers))
		if w.in != nil {
			w.in.transfer(b, unix.SYS_RECVMMSG, w.received)
		}
	}
	return float64(cpuTime(b, w.clock)-start) / float64(packets)
}

func cpuTime(b *testing.B, clock int32) int64 {
	var ts unix.Timespec
	if err := unix.ClockGettime(clock, &ts); err != nil {
		b.Fatal(err)
	}
	return ts.Nano()
}

// A batch is the argument of sendmmsg and recvmmsg (socket(7)).
type batch struct {
	fd      int
	headers []mmsghdr
}

type mmsghdr struct {
	header unix.Msghdr
	length uint32
	_      [4]byte
}

func newBatch(packets [][]byte) *batch {
	s := &batch{headers: make([]mmsghdr, len(packets))}
	for i, p := range packets {
		iov := &unix.Iovec{Base: &p[0]}
		iov.SetLen(len(p))
		s.headers[i].header.Iov = iov
		s.headers[i].header.SetIovlen(1)
	}
	return s
}

// transfer sends or receives the first want packets of the batch. It waits for packets that
// the kernel or a queue's reader still holds.
func (s *batch) transfer(b *testing.B, call uintptr, want int) {
	for done := 0; done < want; {
		n, _, errno := unix.Syscall6(call, uintptr(s.fd), uintptr(unsafe.Pointer(&s.headers[done])), uintptr(want-done), 0, 0, 0)
		switch {
		case errno == unix.EAGAIN:
			ready, err := unix.Poll([]unix.PollFd{{Fd: int32(s.fd), Events: unix.POLLIN}}, 5000)
			if ready == 0 || err != nil && err != unix.EINTR {
				b.Fatalf("%d of %d came: %v", done, want, err)
			}
		case errno != 0 && errno != unix.EINTR && errno != unix.ENOBUFS: // a relay's ring may be full
			b.Fatalf("%d of %d: %v", done, want, errno)
		case errno == 0:
			done += int(n)
		}
	}
}

// BenchmarkStream measures a TCP connection's throughput with and without a director's filter.
// admitted/none is the ratio of the times per MiB.
func BenchmarkStream(b *testing.B) {
	var streams []io.Writer
	for _, name := range []string{"none", "admitted"} {
		client, d := newHost(b, "client"), newHost(b, name)
		client.connect(d, "eth1")
		client.run("ip addr add 10.9.0.1/24 dev eth1")
		d.run("ip addr add 10.9.0.100/32 dev lo")
		d.run("ip addr add 10.9.0.2/24 dev eth0")
		mac := d.mac("eth0")
		if name == "admitted" {
			d.openNftFilter(b, plainPlan(), partition.FullSet(256))
			mac = sharedMAC.String()
		}
		client.run("ip neigh replace 10.9.0.100 lladdr " + mac + " dev eth1 nud permanent")
		streams = append(streams, newStream(b, client, d))
	}
	block := make([]byte, 1<<20)
	took := make([][]float64, len(streams))
	for b.Loop() {
		for i, s := range streams {
			start := time.Now()
			for range 32 {
				if _, err := s.Write(block); err != nil {
					b.Fatal(err)
				}
			}
			took[i] = append(took[i], time.Since(start).Seconds()/32)
		}
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(1/median(took[0]), "MiB/s-none")
	b.ReportMetric(1/median(took[1]), "MiB/s-admitted")
	b.ReportMetric(median(took[1])/median(took[0]), "admitted/none")
}

// newStream connects to a director that discards all that it reads.
func newStream(b *testing.B, client, d *host) (c net.Conn) {
	var ln net.Listener
	d.do(func() (err error) {
		ln, err = net.Listen("tcp4", fmt.Sprintf("%v:%d", vip, port))
		return err
	})
	done := make(chan error, 1)
	go func() {
		s, err := ln.Accept()
		if err == nil {
			_, err = io.Copy(io.Discard, struct{ io.Reader }{s})
			s.Close()
		}
		done <- err
	}()
	client.do(func() (err error) {
		c, err = net.DialTimeout("tcp4", fmt.Sprintf("%v:%d", vip, port), 5*time.Second)
		return err
	})
	b.Cleanup(func() {
		ln.Close()
		c.Close()
		if err := <-done; err != nil {
			b.Error(err)
		}
	})
	return c
}
