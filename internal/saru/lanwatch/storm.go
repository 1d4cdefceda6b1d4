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

	// minFloodRatio is the least normal ratio of two directors' counts. A receiver that merges
	// segments counts fewer headers.
	minFloodRatio = 0.95

	// minFloodBytes is the least number of bytes worth comparing. shortWindowsForFault is how
	// many windows in a row must fall short.
	minFloodBytes        = 256 << 10
	shortWindowsForFault = 3
)

// A stormCheck compares byte counts over several windows.
type stormCheck struct {
	// shortWindows counts the windows in a row that fell short.
	shortWindows int
	message      string
}

// compare compares this director's count with those of its peers. It returns the fault's
// message, or "".
func (c *stormCheck) compare(own gossip.FloodedTraffic, peers map[string]gossip.Peer) string {
	most, by := own.Bytes, ""
	for name, p := range peers {
		if p.FloodedTraffic.WindowNumber == own.WindowNumber && p.FloodedTraffic.Bytes > most {
			most, by = p.FloodedTraffic.Bytes, name
		}
	}
	if by == "" || most < minFloodBytes || float64(own.Bytes) >= minFloodRatio*float64(most) {
		c.shortWindows, c.message = 0, ""
		return ""
	}
	if c.shortWindows++; c.shortWindows >= shortWindowsForFault {
		c.message = fmt.Sprintf("this director receives only %d %% of the flooded traffic that %s receives: does the switch limit floods on this port (storm control)?", own.Bytes*100/most, by)
	}
	return c.message
}

// WatchStormControl counts, announces and compares until ctx ends. Windows follow the
// wall clock, so all directors use the same ones.
func (w *Watcher) WatchStormControl(ctx context.Context, stats func() (nft.Stats, error)) error {
	var check stormCheck
	previousBytes, known := uint64(0), false
	for {
		now := time.Now()
		window := now.Truncate(floodWindow)
		if !task.Pause(ctx, window.Add(floodWindow).Sub(now)) {
			return nil
		}
		st, err := stats()
		if err != nil {
			// The table was removed, and a part of the count with it.
			known = false
			continue
		}
		own := gossip.FloodedTraffic{WindowNumber: window.UnixNano() / int64(floodWindow), Bytes: st.Bytes - previousBytes}
		previousBytes = st.Bytes
		if !known {
			// The count does not cover a whole window.
			known = true
			continue
		}
		w.Gossip.SetFloodedTraffic(own)
		// Wait for the others' counts.
		if !task.Pause(ctx, floodWindow/2) {
			return nil
		}
		w.Engine.SetFault(ctx, fault.Fault{Source: fault.StormControl, Effect: fault.Warn, Message: check.compare(own, w.Gossip.Members())})
	}
}
