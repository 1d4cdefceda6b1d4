package saru

import (
	"testing"

	"saru/internal/saru/api"
	"saru/partition/nft"
)

// fixedStatsFilter is a Filter whose counters have given values.
type fixedStatsFilter struct {
	backend
	stats nft.Stats
}

func (c *fixedStatsFilter) Stats() (nft.Stats, error) { return c.stats, nil }

// Every way to drop a packet shows in the status.
func TestAllDropsAreCounted(t *testing.T) {
	rs := &runningShare{filter: &fixedStatsFilter{stats: nft.Stats{
		Foreign: 1, Superseded: 2, Lapsed: 4, Flood: 8, Pieces: 16, Malformed: 32, Broadcast: 64, Overruns: 128, Silenced: 256, Leaks: 512, Flushed: 1024,
	}}}
	var st api.Status
	rs.addFilterStatus(&st)
	if f := st.Filter; f.Dropped != 255+1024 || f.Flushed != 1024 || f.Excess != 8 || f.Overruns != 128 || f.Silenced != 256 || f.Leaks != 512 {
		t.Errorf("%+v", f)
	}
}
