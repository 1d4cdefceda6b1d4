package lanwatch

import (
	"context"
	"fmt"
	"time"

	"saru/internal/director/gossip"
	"saru/internal/task"
	"saru/partition/nft"
)

// A switch that polices floods (storm control) polices what all directors live
// on, and at the peak first. None of them can see it alone: each counts the
// bytes to the shared MAC in the same windows of time and tells the others.
const (
	floodWindow = 10 * time.Second

	// floodFair is what part of another's bytes a director gets at least:
	// receivers that merge segments count the headers of one of them.
	floodFair = 0.95

	// floodLeast is how many bytes of a window are worth a comparison, and
	// floodShort in how many windows in a row somebody must get fewer.
	floodLeast = 256 << 10
	floodShort = 3
)

// A stormCheck compares.
type stormCheck struct {
	short int // windows in a row
	says  string
}

// judge compares a window with that of the others, and returns what is wrong.
func (j *stormCheck) judge(own gossip.Flooded, peers map[string]gossip.Peer) string {
	most, by := own.Bytes, ""
	for name, p := range peers {
		if p.Flooded.Window == own.Window && p.Flooded.Bytes > most {
			most, by = p.Flooded.Bytes, name
		}
	}
	if by == "" || most < floodLeast || float64(own.Bytes) >= floodFair*float64(most) {
		j.short, j.says = 0, ""
		return ""
	}
	if j.short++; j.short >= floodShort {
		j.says = fmt.Sprintf("this director receives only %d %% of the flooded traffic that %s receives: does the switch limit floods on this port (storm control)?", own.Bytes*100/most, by)
	}
	return j.says
}

// WatchStormControl counts, tells and compares until ctx ends. Windows are those of the
// clock on the wall, so that all directors have the same ones.
func (w *Watcher) WatchStormControl(ctx context.Context, stats func() (nft.Stats, error)) error {
	var judge stormCheck
	was, known := uint64(0), false
	for {
		now := time.Now()
		window := now.Truncate(floodWindow)
		if !task.Pause(ctx, window.Add(floodWindow).Sub(now)) {
			return nil
		}
		st, err := stats()
		if err != nil {
			known = false // the table was taken away, and with it a part of the count
			continue
		}
		own := gossip.Flooded{Window: window.UnixNano() / int64(floodWindow), Bytes: st.Bytes - was}
		was = st.Bytes
		if !known {
			known = true // not a whole window
			continue
		}
		w.Gossip.SetFlooded(own)
		// By then the others have told theirs.
		if !task.Pause(ctx, floodWindow/2) {
			return nil
		}
		w.report(StormControl, judge.judge(own, w.Gossip.Members()))
	}
}
