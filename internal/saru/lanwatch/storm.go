package lanwatch

import (
	"context"
	"fmt"
	"time"

	"saru/internal/gossip"
	"saru/internal/saru/fault"
	"saru/internal/task"
	"saru/partition/nft"
)

// Storm control drops flooded traffic, which is all the clients' traffic. One director
// cannot detect that alone. So all count the bytes to the shared MAC in the same time
// windows, and compare them by gossip.
const (
	floodWindow = 10 * time.Second

	// floodFair is the least normal ratio of two directors' counts. A receiver that
	// merges segments counts fewer headers.
	floodFair = 0.95

	// floodLeast is the least number of bytes worth comparing. floodShort is how many
	// windows in a row must fall short.
	floodLeast = 256 << 10
	floodShort = 3
)

// A stormCheck compares byte counts over several windows.
type stormCheck struct {
	short int // windows in a row
	says  string
}

// judge compares this director's count with the others', and returns the fault or "".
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

// WatchStormControl counts, announces and compares until ctx ends. Windows follow the
// wall clock, so all directors use the same ones.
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
		// Wait for the others' counts.
		if !task.Pause(ctx, floodWindow/2) {
			return nil
		}
		w.Engine.SetFault(ctx, fault.Fault{Source: fault.StormControl, Effect: fault.Warn, Message: judge.judge(own, w.Gossip.Members())})
	}
}
