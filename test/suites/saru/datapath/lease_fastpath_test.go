package datapath

import (
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	kernel "saru/test/lib/lab"
	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// The fast path forwards established flows only within the lease, although its entries last longer.
func TestFastPathForwardsOnlyWithinLease(t *testing.T) {
	need.IPVS(t, need.CountedClock)
	need.BPF(t)
	need.Long(t)
	need.Target(t, "bound")
	for _, name := range []string{"flood/tc", "flood/xdp", "forward/tc", "forward/xdp"} {
		t.Run(name, func(t *testing.T) {
			if name != "flood/tc" {
				// That case shows this in another mode, or on another hook.
				need.VariationCase(t)
			}
			mode, hook, _ := strings.Cut(name, "/")
			l := newFastPathPair(t, mode, hook)
			l.Start()
			stop := l.StartClient("client", "br0", "10.9.0.1")
			defer stop()
			v := l.Nodes[1].AsVictim()
			awaitFastPackets(v.Node, hook)
			v.CheckFailure("SIGSTOP", func() {
				signalBesideFastPath(v, syscall.SIGSTOP)
				v.Signal(syscall.SIGCONT)
			})
			awaitFastPackets(v.Node, hook)
			v.CheckFailure("SIGKILL", func() {
				signalBesideFastPath(v, syscall.SIGKILL)
				v.Wait()
				v.Start()
			})
			stop()
			l.CheckNoDuplicates()
			t.Logf("the oldest grant that a datagram was forwarded under was %v old; the lease is %v", v.OldestGrant, sarulab.Pace.Lease)
		})
	}
}

// signalBesideFastPath sends a signal, and waits until the other director has taken over and every
// entry has expired. The fast path must have forwarded meanwhile, or its bound is not tested. Only a
// kill may end it at once, because a program that is attached by a link goes with the process.
func signalBesideFastPath(v *sarulab.Victim, s syscall.Signal) {
	v.Helper()
	before := countIPVSPackets(v.Node)
	v.Signal(s)
	signalledAt := time.Now()
	time.Sleep(3*sarulab.Pace.Lease + time.Second)
	forwarded, byIPVS := len(v.Ledger.ArrivedAt(v.Name, signalledAt)), countIPVSPackets(v.Node)-before
	v.Logf("%v: %s went on to forward %d datagrams, at most %d of them by IPVS", s, v.Name, forwarded, byIPVS)
	hasClsactFilter := strings.Contains(v.RunIn(v.NS, "tc filter show dev eth0 ingress"), "saru_admit")
	if (s != syscall.SIGKILL || hasClsactFilter) && forwarded <= byIPVS {
		v.Error("the test proves nothing of the fast path")
	}
	if by := v.Ledger.Between(signalledAt.Add(3*sarulab.Pace.Lease), time.Now().Add(-sarulab.Pace.Lease/6)); by.Lost > 0 || len(by.By) != 1 {
		v.Errorf("%v: the other director has not taken over: %+v", s, by)
	}
}

// countIPVSPackets adds up the processors' counts of incoming packets, which have no lag.
func countIPVSPackets(n *sarulab.Node) (sum int) {
	rows, _, _ := strings.Cut(n.RunIn(n.NS, "cat /proc/net/ip_vs_stats_percpu"), "~")
	for row := range strings.Lines(rows) {
		if fields := strings.Fields(row); len(fields) > 2 {
			// The rows of the head have no number there.
			count, _ := strconv.ParseInt(fields[2], 16, 0)
			sum += int(count)
		}
	}
	return sum
}

// useBondForXDP makes eth0 a bond over the veth, since the fast path uses no XDP on a veth itself.
func useBondForXDP(n *sarulab.Node) {
	n.Helper()
	n.Script(n.NS, `ip addr flush dev eth0; ip link set eth0 down; ip link set eth0 name card
		ip link add eth0 up type bond mode balance-xor; ip link set card master eth0; ip addr add %s/24 dev eth0`, n.Addr)
	n.Must(sarulab.InNamespace(n.SwitchNS, func() error { return kernel.PreparePeerForXDP(n.Name) }))
}
