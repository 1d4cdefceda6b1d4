package nft_test

import (
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"

	"saru/partition"
	"saru/partition/nft"
	"saru/test/lib/need"
)

// A macvlan in mode passthru marks every unicast frame as this host's, so the IP layer
// does not drop the frames to the shared MAC there. A director whose saru has died must
// still accept nothing after its lease.
func TestDeadDirectorOnPassthruMacvlanAcceptsNothing(t *testing.T) {
	need.Kernel(t, need.CountedClock)
	const lease = 2 * time.Second
	client, server := netip.MustParseAddr("10.9.0.1"), netip.MustParseAddr("192.168.6.21")
	secondMAC := net.HardwareAddr{0x02, 0x00, 0x5e, 0x00, 0x01, 0xcb}
	flood := func(*host) nft.Config { return testConfig(lease) }
	forward := func(d *host) nft.Config {
		cfg := testConfig(lease)
		cfg.MAC, _ = net.ParseMAC(d.mac("eth0"))
		cfg.Own, cfg.Flooded = true, secondMAC
		return cfg
	}
	nat := func(*host) nft.Config {
		cfg := insideConfig()
		cfg.Lease, cfg.Inside.Interface = lease, "eth0"
		return cfg
	}
	for _, c := range []struct {
		name     string
		config   func(*host) nft.Config
		mac      net.HardwareAddr
		from, to netip.Addr
	}{
		{"client", flood, sharedMAC, client, vip},
		{"client in mode forward", forward, secondMAC, client, vip},
		{"client under NAT", nat, sharedMAC, client, vip},
		{"real server as a client", nat, insideMAC, server, vip},
		{"real server", nat, insideMAC, server, client},
	} {
		for name, open := range map[string]backend{"nftables": openNftables, "bpf": openTC} {
			t.Run(c.name+"/"+name, func(t *testing.T) {
				if name == "bpf" {
					need.BPF(t)
				}
				t.Parallel()
				sender, d := newPassthruDirector(t)
				cfg := c.config(d)
				f := d.openLeasedFilter(t, open, cfg, partition.FullSet(cfg.Plan.Buckets))
				out, g := sender.openWire("lan"), &generator{Rand: rand.New(rand.NewPCG(1, 1))}
				// send sends some datagrams, and returns how many the director has accepted so far.
				send := func() (accepted int) {
					for i := range uint16(20) {
						packet := g.ipv4(i, c.from, c.to, partition.UDP, slices.Concat(encodePorts(40000+i, port), encodePorts(12, 0), []byte("ping")))
						out.sendTo(c.mac, true, packet.whole)
					}
					sender.run("ping -c 1 -W 5 10.9.0.2") // The answer follows those frames.
					_, counter, _ := strings.Cut(d.run("nft list counter inet witness accepted"), "packets ")
					if _, err := fmt.Sscan(counter, &accepted); err != nil {
						t.Fatal(err)
					}
					return accepted
				}
				beat, before := uint64(1), 0
				(&network{t: t}).eventually(func() string {
					beat++
					if err := f.Arm(beat); err != nil {
						return err.Error()
					}
					if err := f.Confirm(beat); err != nil {
						return err.Error()
					}
					if before = send(); before == 0 {
						return "with a lease it accepted nothing"
					}
					return ""
				})
				d.detachPrograms()
				time.Sleep(lease + 100*time.Millisecond)
				if n := send() - before; n != 0 {
					t.Errorf("without a lease it accepted %d of 20 datagrams", n)
				}
			})
		}
	}
}

// newPassthruDirector returns a sender, and a director whose eth0 is a macvlan in mode
// passthru. The director's counter "accepted" counts the datagrams that pass its filter.
func newPassthruDirector(t *testing.T) (sender, d *host) {
	sender, d = newHost(t, "client"), newHost(t, "d1")
	sender.connect(d, "lan")
	sender.run("ip addr add 10.9.0.1/24 dev lan")
	for _, command := range []string{
		"ip link set eth0 down", "ip link set eth0 name lower", "ip link set lower up",
		"ip link add eth0 link lower type macvlan mode passthru", "ip link set eth0 up",
		"ip addr add 10.9.0.2/24 dev eth0", "ip addr add 10.9.0.100/32 dev lo",
		"sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.eth0.rp_filter=0",
		"nft add table inet witness", "nft add counter inet witness accepted",
	} {
		d.run(command)
	}
	for _, hook := range []string{"input", "forward"} {
		d.run("nft add chain inet witness " + hook + " { type filter hook " + hook + " priority 50 ; }")
		d.run("nft add rule inet witness " + hook + " meta l4proto udp counter name accepted drop")
	}
	return sender, d
}

// detachPrograms removes the programs of eth0. The kernel does that to a tcx link, from
// Linux 6.6 on, when its process dies. On older kernels it takes an operator.
func (h *host) detachPrograms() {
	index := h.linkIndex("eth0")
	if strings.Contains(h.run("tc qdisc show dev eth0"), "clsact") {
		h.run("tc qdisc del dev eth0 clsact")
	}
	h.do(func() error {
		all, err := link.QueryPrograms(link.QueryOptions{Target: index, Attach: ebpf.AttachTCXIngress})
		if err != nil {
			return nil // This kernel has no tcx.
		}
		for _, p := range all.Programs {
			id, _ := p.LinkID()
			l, err := link.NewFromID(id)
			if err != nil {
				return err
			}
			defer l.Close()
			if err := l.Detach(); err != nil {
				return err
			}
		}
		return nil
	})
}
