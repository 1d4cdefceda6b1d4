package bpf

import (
	"errors"
	"net/netip"
	"testing"

	"saru/partition"
	"saru/partition/nft"
)

// Thousands of addresses and services fit into the program and its table.
func TestLargePlan(t *testing.T) {
	if testing.Short() {
		t.Skip("not in short runs")
	}
	p := oneBucket
	p.VIPs = nil
	for i := range 2500 {
		vip := partition.Hosts(netip.AddrFrom4([4]byte{10, 8, byte(i >> 8), byte(i)}))[0]
		p.VIPs = append(p.VIPs, vip)
		p.Services = append(p.Services, partition.Service{VIP: vip, Port: 53, Division: partition.OutboundDivision})
	}
	h := newHost(t)
	f, err := h.open("lan0", 1, Options{XDP: true})
	must(t, err)
	h.do(func() error { return errors.Join(f.Replan(p), f.Apply(ownAll)) })
	if ok, err := f.Verify(); !ok {
		t.Errorf("Verify: %v", err)
	}
	h.sh("nft list table inet saru-1 | grep -o '10.8.[0-9.]* . \\(tcp . \\)\\?53' | sort -u | wc -l | grep -x 2500")
	r := newRig(t, p)
	r.share.storeBuckets(ownAll)
	for _, vip := range p.VIPs {
		r.expect(admitProgram, ip(client4, vip.Addr(), partition.UDP, 0, udp), "accepted")
	}
}

// When more flows open during a move than the map holds, it forgets the oldest.
func TestBurstBeyondTheMap(t *testing.T) {
	r := newRig(t, oneBucket)
	r.share.storeBuckets(nft.Desired{Rest: ownAll.Rest})
	const syn, ack = 0x02, 0x10
	segment := func(flow int, flags byte) []byte {
		return ip(client4, vip4, partition.TCP, 0, []byte{0, byte(flow >> 16), byte(flow >> 8), byte(flow), 13: flags, 19: 0})
	}
	flows := int(r.byName["superseded"].MaxEntries()) + 5000
	for flow := range flows {
		_, _, err := r.programs[admitProgram].Test(frame(segment(flow, syn)))
		must(t, err)
	}
	for flow := flows - 1000; flow < flows; flow++ {
		r.expect(admitProgram, segment(flow, ack), "superseded")
	}
	r.expect(admitProgram, segment(flows, ack), "accepted")
}
