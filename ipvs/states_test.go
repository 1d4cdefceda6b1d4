package ipvs

import (
	"errors"
	"net/netip"
	"strings"
	"testing"

	"saru/conntable"
	"saru/syncproto/kernelsync"
)

// The running kernel prints every state of every protocol by the name that we expect.
func TestEveryStateIsRead(t *testing.T) {
	if !inside(t) {
		return
	}
	tap := servingTap(t)
	var all []conntable.Connection
	for _, proto := range []uint8{kernelsync.ProtoTCP, kernelsync.ProtoUDP, kernelsync.ProtoSCTP} {
		for state := range uint16(len(stateNames(proto, false))) {
			c := bulk(1)[0]
			c.Protocol, c.State, c.Client = proto, state, netip.AddrPortFrom(c.Client.Addr(), 1000+state)
			all = append(all, c)
		}
	}
	if err := errors.Join(tap.Inject(all), tap.Settle(t.Context())); err != nil {
		t.Fatal(err)
	}
	for _, c := range all {
		if e, ok, err := inTable(c.Key); err != nil || !ok || e.State != c.State {
			t.Fatalf("protocol %d, state %d: found %t in state %d, %v", c.Protocol, c.State, ok, e.State, err)
		}
	}
}

func TestUnreadableLineCostsOnlyItself(t *testing.T) {
	const good = "SCTP 0A010001 9C40 0A090064 0050 0A090015 0050 ESTABLISHED LOCAL 59\n"
	for i := range strings.Fields(good) {
		fields := strings.Fields(good)
		fields[i] = "NEW"
		n := 0
		err := ParseConns(strings.NewReader(good+strings.Join(fields, " ")+"\n"+good), func(*Entry) error { n++; return nil })
		if n != 2 || err == nil || !strings.Contains(err.Error(), "line 2") {
			t.Errorf("field %d: %d of 2 entries, %v", i, n, err)
		}
	}
	if _, err := findUDP(strings.NewReader(strings.Repeat("? ", 13)+"\n"+udpTable), netip.MustParseAddrPort("224.0.0.81:8848")); err != nil {
		t.Error(err)
	}
}
