package drain

import "time"

const (
	// minFlowTime is for how long packets must keep arriving to be more than stray ones, or a router's delay.
	minFlowTime = 3 * time.Second
	// maxFlowPause is the longest pause within a flow.
	maxFlowPause = 5 * time.Second
)

// A Flow follows the packets that reach a director after it has given its clients away. The zero
// Flow has seen none.
type Flow struct{ beganAt, lastPacketAt time.Time }

// Note takes the time of the latest packet.
func (f *Flow) Note(packetAt time.Time) {
	if packetAt.Sub(f.lastPacketAt) > maxFlowPause {
		f.beganAt = packetAt
	}
	f.lastPacketAt = packetAt
}

// LastPacketAt returns the zero time if there was no packet.
func (f *Flow) LastPacketAt() time.Time { return f.lastPacketAt }

// IsLasting reports whether packets have kept arriving for some seconds, and still do.
func (f *Flow) IsLasting(now time.Time) bool {
	return f.lastPacketAt.Sub(f.beganAt) >= minFlowTime && now.Sub(f.lastPacketAt) <= maxFlowPause
}
