package main

import (
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	kernel "saru/test/lab"
	"saru/test/need"
)

// The fast path forwards established flows only within the lease, although its entries last longer.
func TestFastPathForwardsOnlyWithinLease(t *testing.T) {
	need.IPVS(t, need.CountedClock)
	need.BPF(t)
	need.Long(t)
	need.Target(t, "bound")
	for _, name := range []string{"flood/tc", "flood/xdp", "auto/tc", "auto/xdp"} {
		t.Run(name, func(t *testing.T) {
			if name != "flood/tc" {
				// That case shows this in another mode, or on another hook.
				need.VariationCase(t)
			}
			mode, hook, _ := strings.Cut(name, "/")
			l := newFastPathPair(t, mode, hook)
			l.start()
			if mode == "auto" {
				l.nodes[1].await(usesMode("flood"))
			}
			stop := l.startClient("client", "br0", "10.9.0.1")
			defer stop()
			v := l.nodes[1].asVictim()
			v.awaitFastPackets(hook)
			v.checkFailure("SIGSTOP", func() {
				v.signalBesideFastPath(syscall.SIGSTOP)
				v.signal(syscall.SIGCONT)
			})
			v.awaitFastPackets(hook)
			v.checkFailure("SIGKILL", func() {
				v.signalBesideFastPath(syscall.SIGKILL)
				v.wait()
				v.start()
			})
			stop()
			l.checkNoDuplicates()
			t.Logf("the oldest grant that a datagram was forwarded under was %v old; the lease is %v", v.oldestGrant, pace.lease)
		})
	}
}

// signalBesideFastPath sends a signal, and waits until the other director has taken over and every
// entry has expired. The fast path must have forwarded meanwhile, or its bound is not tested. Only a
// kill may end it at once, because a program that is attached by a link goes with the process.
func (v *victim) signalBesideFastPath(s syscall.Signal) {
	v.Helper()
	before := v.countIPVSPackets()
	v.signal(s)
	signalledAt := time.Now()
	time.Sleep(3*pace.lease + time.Second)
	forwarded, byIPVS := len(v.ledger.ArrivedAt(v.name, signalledAt)), v.countIPVSPackets()-before
	v.Logf("%v: %s went on to forward %d datagrams, at most %d of them by IPVS", s, v.name, forwarded, byIPVS)
	hasClsactFilter := strings.Contains(v.run(v.ns, "tc filter show dev eth0 ingress"), "saru_admit")
	if (s != syscall.SIGKILL || hasClsactFilter) && forwarded <= byIPVS {
		v.Error("the test proves nothing of the fast path")
	}
	if by := v.ledger.Between(signalledAt.Add(3*pace.lease), time.Now().Add(-pace.lease/6)); by.Lost > 0 || len(by.By) != 1 {
		v.Errorf("%v: the other director has not taken over: %+v", s, by)
	}
}

// countIPVSPackets adds up the processors' counts of incoming packets, which have no lag.
func (n *node) countIPVSPackets() (sum int) {
	rows, _, _ := strings.Cut(n.run(n.ns, "cat /proc/net/ip_vs_stats_percpu"), "~")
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
func (n *node) useBondForXDP() {
	n.Helper()
	n.script(n.ns, `ip addr flush dev eth0; ip link set eth0 down; ip link set eth0 name card
		ip link add eth0 up type bond mode balance-xor; ip link set card master eth0; ip addr add %s/24 dev eth0`, n.addr)
	n.must(inNamespace(n.switchNS, func() error { return kernel.PreparePeerForXDP(n.name) }))
}
