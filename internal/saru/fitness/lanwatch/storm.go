package lanwatch

import (
	"context"
	"fmt"
	"time"

	"saru/internal/base/task"
	"saru/internal/daemon/gossip"
	"saru/internal/saru/fault"
	"saru/partition/nft"
)

// Storm control drops flooded traffic, which is all the clients' traffic. One director
// cannot detect that alone. So all count the bytes to the shared MAC in the same time
// windows, and compare them by gossip.
const (
	byteCountWindow = 10 * time.Second

	// minNormalByteRatio is the lowest ratio between two directors' byte counts that is still
	// normal. The counts differ slightly, because a receiver that merges TCP segments counts
	// fewer headers.
	minNormalByteRatio = 0.95

	// minBytesToCompare is the least traffic in a window that is worth comparing.
	// lowTrafficWindowsForFault is for how many windows in a row this director must receive
	// less than a peer before that is a fault.
	minBytesToCompare         = 256 << 10
	lowTrafficWindowsForFault = 3
)

// A stormControlCheck detects a switch that limits flooded traffic, by comparing the bytes
// that this director and its peers receive.
type stormControlCheck struct {
	// lowTrafficWindows counts the windows in a row in which this director received clearly
	// less than a peer.
	lowTrafficWindows int
	faultMessage      string
}

// compareByteCounts compares this director's count with those of its peers. It returns the fault's
// message, or "".
func (c *stormControlCheck) compareByteCounts(own gossip.FloodedTraffic, peers map[string]gossip.Peer) string {
	most, by := own.Bytes, ""
	for name, p := range peers {
		if p.FloodedTraffic.WindowNumber == own.WindowNumber && p.FloodedTraffic.Bytes > most {
			most, by = p.FloodedTraffic.Bytes, name
		}
	}
	if by == "" || most < minBytesToCompare || float64(own.Bytes) >= minNormalByteRatio*float64(most) {
		c.lowTrafficWindows = 0
		c.faultMessage = ""
		return ""
	}
	c.lowTrafficWindows++
	if c.lowTrafficWindows == lowTrafficWindowsForFault {
		// The message keeps its first figure, because each new text would count as a new problem.
		c.faultMessage = fmt.Sprintf("it receives only %d %% of the flooded traffic that %s receives", own.Bytes*100/most, by)
	}
	return c.faultMessage
}

// WatchStormControl counts the bytes to the shared MAC in each time window, gossips the count,
// and reports a fault if the peers receive more. Windows follow the wall clock, so all
// directors use the same ones. It returns when ctx ends.
func (w *Watcher) WatchStormControl(ctx context.Context, stats func() (nft.Stats, error)) error {
	var check stormControlCheck
	previousBytes, known := uint64(0), false
	for {
		now := time.Now()
		window := now.Truncate(byteCountWindow)
		if !task.Pause(ctx, window.Add(byteCountWindow).Sub(now)) {
			return nil
		}
		st, err := stats()
		if err != nil {
			// The table was removed, and a part of the count with it.
			known = false
			continue
		}
		own := gossip.FloodedTraffic{WindowNumber: window.UnixNano() / int64(byteCountWindow), Bytes: st.Bytes - previousBytes}
		previousBytes = st.Bytes
		if !known {
			// The count does not cover a whole window.
			known = true
			continue
		}
		w.Gossip.SetFloodedTraffic(own)
		// Wait for the others' counts.
		if !task.Pause(ctx, byteCountWindow/2) {
			return nil
		}
		w.Engine.SetFault(ctx, fault.Fault{
			Source: fault.SourceStormControl, Impact: "its clients lose packets",
			Message: check.compareByteCounts(own, w.membersOnThisSide(ctx)), Remedy: "raise the switch's limit for floods on its port (storm control)",
		})
	}
}

// membersOnThisSide returns the members of gossip, without those across a split of the LAN.
func (w *Watcher) membersOnThisSide(ctx context.Context) map[string]gossip.Peer {
	peers := w.Gossip.Members()
	snap, _ := w.Engine.Snapshot(ctx) // It fails only when ctx has ended.
	for _, m := range snap.Members {
		if m.IsAcrossSplit {
			delete(peers, m.Name)
		}
	}
	return peers
}
