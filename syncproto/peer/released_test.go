package peer

import (
	"net/netip"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"saru/conntable"
	"saru/syncproto/peer/peertest"
	"saru/test/released"
)

// releasedRecords are what the recording tells: one of each kind.
func releasedRecords() []conntable.Record {
	v4, v6, template, mixed, seq, gone := conn("10.1.0.1:40000", 1), conn("10.1.0.2:40000", 4), conn("10.1.0.3:0", 0), conn("10.1.0.4:40000", 1), conn("10.1.0.5:40000", 1), conn("10.1.0.1:40000", 1)
	v6.Client, v6.Virtual, v6.Dest = netip.MustParseAddrPort("[2001:db8::7]:40000"), netip.MustParseAddrPort("[2001:db8::100]:80"), netip.MustParseAddrPort("[2001:db8::1]:80")
	template.Template, template.Flags, template.FWMark = true, template.Flags|conntable.FlagTemplate, 5
	template.PEName, template.PEData = "sip", []byte("call")
	mixed.Dest = v6.Dest
	seq.Seq = &conntable.SeqPair{In: conntable.Seq{Init: 1, Delta: 2, Prev: 3}}
	gone.Deleted = true
	return []conntable.Record{v4, v6, template, mixed, seq, gone}
}

// What a released syncd sends is understood. Each recording has all that its
// session d1 sent to d2, by the cluster key keyA: it told releasedRecords one after the
// other, missed datagrams of d2, and waited until each had what the other had told.
func TestReleasedDatagrams(t *testing.T) { released.Run(t, replayDatagrams) }

func replayDatagrams(t *testing.T, release released.Release) {
	synctest.Test(t, func(t *testing.T) {
		s, got := session(t, keys(t, keyA), "d2", silent{peertest.New(1).Node(2)})
		time.Sleep(2 * DefaultStartPeriod) // as d1 did
		for _, d := range released.Datagrams(t, release.Version+"/datagrams") {
			s.receive(d, from, true)
		}
		for _, why := range []Drop{DropShort, DropSeal, DropKey, DropForged, DropVersion, DropType, DropMalformed, DropBadRecords} {
			if n := s.drops[why].Load(); n > 0 {
				t.Errorf("%d dropped: %v", n, why)
			}
		}
		want := releasedRecords()
		if len(*got) != len(want) {
			t.Fatalf("%d records came, want %d", len(*got), len(want))
		}
		for i, r := range *got {
			r.Version, r.Remaining = conntable.Version{}, want[i].Remaining
			want[i].Version = r.Version
			if !reflect.DeepEqual(r, want[i]) {
				t.Errorf("record %d is\n%+v, want\n%+v", i, r, want[i])
			}
		}
		if p := s.Peers(); len(p) != 1 || p[0].Name != "d1" || p[0].Version != 2 {
			t.Errorf("the sender is taken for %+v", p)
		}
	})
}
