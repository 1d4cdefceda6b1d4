package advertise

import (
	"math"
	"time"

	"saru/internal/saru/mode/meter"
)

const (
	// clientWindow is how long a client counts after its last packet.
	clientWindow = 10 * time.Second
	// rateWindow is the least time over which the rate of packets is taken.
	rateWindow = 900 * time.Millisecond

	// silenceLimit is how long a ready director may get no packet while the others have many
	// clients. It covers clientWindow, and the delay of the others' reports.
	silenceLimit = 2 * clientWindow
	// drainedPacketLimit is how long a drained director may get packets without a warning.
	drainedPacketLimit = 10 * time.Second
	// falseAlarmChance bounds the chance that a working director gets none of the clients.
	falseAlarmChance = 1e-9
)

// Traffic follows the clients' packets over successive readings of a counter. The zero Traffic
// has seen none.
type Traffic struct {
	// Packets counts all packets.
	Packets uint64
	// PacketsPerSecond is the rate in the last second or so.
	PacketsPerSecond float64
	// LastPacketAt is the time of the last reading that showed a packet.
	LastPacketAt time.Time

	counts          meter.Counts
	lastSeenByGroup [len(meter.Counts{})]time.Time
	// rateStart and packetsAtRateStart are the beginning of the next rate's period.
	rateStart          time.Time
	packetsAtRateStart uint64
}

// Add takes a reading. A count that has shrunk is from a new counter.
func (t *Traffic) Add(now time.Time, counts *meter.Counts) {
	for i, n := range counts {
		if n >= t.counts[i] {
			n -= t.counts[i]
		}
		if n > 0 {
			t.Packets += n
			t.LastPacketAt = now
			t.lastSeenByGroup[i] = now
		}
	}
	t.counts = *counts
	if elapsed := now.Sub(t.rateStart); elapsed >= rateWindow {
		if !t.rateStart.IsZero() {
			t.PacketsPerSecond = float64(t.Packets-t.packetsAtRateStart) / elapsed.Seconds()
		}
		t.rateStart, t.packetsAtRateStart = now, t.Packets
	}
}

// CountClients returns a lower bound on the number of clients that have sent packets lately.
func (t *Traffic) CountClients(now time.Time) (n int) {
	for _, at := range t.lastSeenByGroup[:meter.ClientGroups] {
		if now.Sub(at) < clientWindow {
			n++
		}
	}
	return n
}

// isSilenceSuspect reports whether chance cannot explain that one of readyDirectors gets no
// packet, while the others together have that many clients. It counts addresses and not flows,
// because many routers hash addresses alone.
func isSilenceSuspect(readyDirectors, clientsOfOthers int) bool {
	return clientsOfOthers > 0 && math.Pow(1-1/float64(max(readyDirectors, 2)), float64(clientsOfOthers)) < falseAlarmChance
}

// An Observation is what a director sees of its own traffic and that of the others.
type Observation struct {
	Now, LastPacketAt time.Time
	State             State
	StateBeganAt      time.Time
	// Elects means that a floating address brings all clients to one director.
	Elects                               bool
	OtherReadyDirectors, ClientsOfOthers int
}

// A Finding is a sign that the routers do not follow a director's route.
type Finding uint8

// The findings.
const (
	NoFinding Finding = iota
	ReadyWithoutPackets
	DrainedWithPackets
)

// A TrafficWatch derives findings from successive observations. The zero value is ready.
type TrafficWatch struct{ last Finding }

// Judge returns the finding as of o.
func (w *TrafficWatch) Judge(o Observation) Finding {
	isSilent := min(o.Now.Sub(o.LastPacketAt), o.Now.Sub(o.StateBeganAt)) >= silenceLimit
	// Once the silence is suspect, a few clients less do not make it innocent.
	isSuspect := isSilenceSuspect(o.OtherReadyDirectors+1, o.ClientsOfOthers) || w.last == ReadyWithoutPackets && o.ClientsOfOthers > 0
	switch {
	case o.State == Ready && !o.Elects && isSilent && isSuspect:
		w.last = ReadyWithoutPackets
	case o.State == Drained && o.LastPacketAt.Sub(o.StateBeganAt) >= drainedPacketLimit && o.Now.Sub(o.LastPacketAt) < clientWindow:
		w.last = DrainedWithPackets
	default:
		w.last = NoFinding
	}
	return w.last
}
