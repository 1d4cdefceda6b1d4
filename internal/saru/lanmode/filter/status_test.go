package filter

import (
	"testing"

	"saru/internal/saru/api"
	"saru/partition/nft"
)

// fixedStatsFilter is a Filter whose counters have given values.
type fixedStatsFilter struct {
	Backend
	stats nft.Stats
}

func (c *fixedStatsFilter) Stats() (nft.Stats, error) { return c.stats, nil }

// Every way to drop a packet shows in the status.
func TestStatusCountsEveryKindOfDroppedPacket(t *testing.T) {
	b := &fixedStatsFilter{stats: nft.Stats{
		Foreign: 1, Superseded: 2, Lapsed: 4, Flood: 8, Pieces: 16, Malformed: 32, Broadcast: 64, Overruns: 128, Silenced: 256, Leaks: 512, Flushed: 1024,
	}}
	var st api.Status
	AddStatus(&st, b, false)
	if f := st.Filter; f.DroppedPackets != 255+1024 || f.QueueFlushedPackets != 1024 || f.RateLimitedFragments != 8 || f.QueueOverrunPackets != 128 || f.PacketsDroppedWithoutReset != 256 || f.UnmatchedNATRepliesDropped != 512 {
		t.Errorf("%+v", f)
	}
}
