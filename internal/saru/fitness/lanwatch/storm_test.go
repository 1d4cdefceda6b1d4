package lanwatch

import (
	"strings"
	"testing"

	"saru/internal/daemon/gossip"
)

// A director that gets fewer bytes than a peer in several windows in a row has a fault. A
// single window, a few headers, very little traffic and counts of other windows do not count.
func TestStormControlIsDetectedFromByteCounts(t *testing.T) {
	type seen struct {
		own   uint64
		other gossip.FloodedTraffic
	}
	const much = 100 << 20
	short := func(n int) (all []seen) {
		for i := range n {
			all = append(all, seen{much * 7 / 10, gossip.FloodedTraffic{WindowNumber: int64(i + 1), Bytes: much}})
		}
		return all
	}
	for name, c := range map[string]struct {
		windows []seen
		says    string
	}{
		"nobody else":          {[]seen{{much, gossip.FloodedTraffic{}}, {much, gossip.FloodedTraffic{}}, {much, gossip.FloodedTraffic{}}}, ""},
		"storm control":        {short(3), "only 70 % of the flooded traffic that d2 receives"},
		"not yet":              {short(2), ""},
		"over":                 {append(short(3), seen{much, gossip.FloodedTraffic{WindowNumber: 4, Bytes: much}}), ""},
		"merged segments":      {[]seen{{much * 96 / 100, gossip.FloodedTraffic{WindowNumber: 1, Bytes: much}}, {much * 96 / 100, gossip.FloodedTraffic{WindowNumber: 2, Bytes: much}}, {much * 96 / 100, gossip.FloodedTraffic{WindowNumber: 3, Bytes: much}}}, ""},
		"hardly any":           {[]seen{{7, gossip.FloodedTraffic{WindowNumber: 1, Bytes: 1000}}, {7, gossip.FloodedTraffic{WindowNumber: 2, Bytes: 1000}}, {7, gossip.FloodedTraffic{WindowNumber: 3, Bytes: 1000}}}, ""},
		"older windows":        {[]seen{{9, gossip.FloodedTraffic{WindowNumber: 0, Bytes: much}}, {9, gossip.FloodedTraffic{WindowNumber: 1, Bytes: much}}, {9, gossip.FloodedTraffic{WindowNumber: 2, Bytes: much}}}, ""},
		"this one gets more":   {[]seen{{much, gossip.FloodedTraffic{WindowNumber: 1, Bytes: 9}}, {much, gossip.FloodedTraffic{WindowNumber: 2, Bytes: 9}}, {much, gossip.FloodedTraffic{WindowNumber: 3, Bytes: 9}}}, ""},
		"nothing comes at all": {[]seen{{0, gossip.FloodedTraffic{WindowNumber: 1, Bytes: much}}, {0, gossip.FloodedTraffic{WindowNumber: 2, Bytes: much}}, {0, gossip.FloodedTraffic{WindowNumber: 3, Bytes: much}}}, "only 0 %"},
	} {
		var j stormControlCheck
		says := ""
		for i, w := range c.windows {
			says = j.compareByteCounts(gossip.FloodedTraffic{WindowNumber: int64(i + 1), Bytes: w.own}, map[string]gossip.Peer{"d2": {Name: "d2", FloodedTraffic: w.other}, "d3": {Name: "d3"}})
		}
		if c.says == "" && says != "" || !strings.Contains(says, c.says) {
			t.Errorf("%s: %q, want %q", name, says, c.says)
		}
	}
}
