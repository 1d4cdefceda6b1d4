package health

import (
	"math"
	"strconv"
	"strings"
	"time"
)

// Load reports and slow start vary a server's weight between these percentages of its
// configured weight.
const (
	minPercent  = 10
	fullPercent = 100
)

// These constants tune how a Damper moves a weight towards the one that the server asks for.
// Steps and gaps are in percent of the configured weight.
const (
	// loadSmoothingFactor gives an exponential moving average over ten load reports.
	smoothing    = 2.0 / (10 + 1)
	stepInterval = 10 * time.Second
	maxStep      = 10
	// weightDeadBand is the smallest gap between the requested and the current weight that
	// makes a steady weight move.
	deadBand = 5
	gain     = 0.2
)

// A Load is what a real server has reported about its own capacity, after a Damper has
// smoothed it. The zero value leaves the server's configured weight as it is.
type Load struct {
	// Percent is the part of the configured weight to use, from 10 to 100. It is 0 before the
	// first reading.
	Percent uint32
	// MaxConn replaces the server's upper connection threshold in IPVS, unless it is 0.
	MaxConn uint32
	// Drain is true if the server has asked to get no new clients.
	Drain bool
	// Down is true if the server's agent has reported the server as down.
	Down bool
}

// A Damper smooths one real server's load reports into a Load whose weight changes slowly. The
// zero value is ready.
//
// A weight that simply follows the reports oscillates: new clients rush to the server
// that was idle. A server's load is about proportional to its weight, so one point of
// weight moves ten times more load at 10 % than at 100 %. The step therefore shrinks
// with the weight, which keeps the loop's gain the same at every load:
//
//	step = gain × (wanted − weight) × weight/100
//
// Only one director may run a server's Damper. The others use its Load.
type Damper struct {
	// weightPercent is the damped weight, and averageRequestedPercent the moving average of
	// the weights that the server asked for. Both are in percent of the configured weight, and
	// 0 before the first report.
	weight, average float64
	// lastWeightStep is the last change of weightPercent, or 0 while the weight is steady.
	lastStep   float64
	lastStepAt time.Time

	maxConn uint32
	// requestedZeroWeight is true if the server's last percentage was 0. agentRequestedDrain
	// and agentReportedDown are true after the agent has sent "drain" or "down", or a synonym.
	askedForZero, drain, down bool
}

// Load returns the damped weight, the connection limit and the flags that follow from the
// server's reports so far.
func (d *Damper) Load() Load {
	return Load{Percent: uint32(math.Round(d.weight)), MaxConn: d.maxConn, Drain: d.askedForZero || d.drain, Down: d.down}
}

// DrainCauses reports why Load.Drain is set: because the server's last percentage was 0, or
// because its agent sent the word "drain". A percentage above 0 ends the first cause, and the
// word "ready" the second.
func (d *Damper) DrainCauses() (byPercent, byWord bool) { return d.askedForZero, d.drain }

// Resume continues from the load that another director's Damper reached at the given time. The
// flags are those of DrainCauses.
func (d *Damper) Resume(l Load, byPercent, byWord bool, at time.Time) {
	*d = Damper{
		weight: float64(l.Percent), average: float64(l.Percent), lastStepAt: at,
		maxConn: l.MaxConn, askedForZero: byPercent, drain: byWord, down: l.Down,
	}
}

// RecordAgentLine records an answer in the protocol of HAProxy's agent check, such as "up 75%
// maxconn:30". Unknown words are ignored. A percentage above 0 is damped, and everything else
// takes effect at once.
func (d *Damper) RecordAgentLine(line string, now time.Time) {
	if end := strings.IndexAny(line, "#\r\n"); end >= 0 {
		line = line[:end]
	}
	for word := range strings.FieldsSeq(strings.ToLower(strings.ReplaceAll(line, ",", " "))) {
		switch word {
		case "up", "down", "fail", "stopped":
			d.down = word != "up"
		case "ready", "drain", "maint":
			d.drain = word != "ready"
		}
		if number, is := strings.CutPrefix(word, "maxconn:"); is {
			if n, err := strconv.ParseUint(number, 10, 32); err == nil {
				d.maxConn = uint32(n)
			}
		} else if number, is := strings.CutSuffix(word, "%"); is {
			if percent, ok := parsePercent(number); ok {
				d.recordPercent(percent, now)
			}
		}
	}
}

// RecordExitStatus records the exit status of a program that follows keepalived's
// misc_dynamic. A status of 2 or more asks for the weight status−2, which is limited here to
// the configured weight.
func (d *Damper) RecordExitStatus(status int, configured uint32, now time.Time) {
	if status >= 2 && configured > 0 {
		d.recordPercent(fullPercent*float64(status-2)/float64(configured), now)
	}
}

// RecordSummary records a monitor's output. The first number of its first line is the
// server's utilization in percent. Output without one changes nothing.
func (d *Damper) RecordSummary(output string, now time.Time) {
	line, _, _ := strings.Cut(output, "\n")
	for word := range strings.FieldsSeq(line) {
		if busy, ok := parsePercent(strings.TrimSuffix(word, "%")); ok {
			d.recordPercent(max(fullPercent-busy, 1), now)
			return
		}
	}
}

func parsePercent(s string) (float64, bool) {
	n, err := strconv.ParseFloat(s, 64)
	return n, err == nil && n >= 0 && !math.IsInf(n, 0)
}

// recordPercent records the weight that the server asks for, and moves the damped weight
// towards it if a step is due.
func (d *Damper) recordPercent(percent float64, now time.Time) {
	if d.askedForZero = percent == 0; d.askedForZero {
		return
	}
	if d.weight == 0 {
		d.weight, d.average = fullPercent, fullPercent
	}
	percent = min(percent, fullPercent)
	d.average += smoothing * (percent - d.average)
	if now.Sub(d.lastStepAt) < stepInterval {
		return
	}
	d.lastStepAt = now

	// The average lags and the last reading is noisy, so go only as far as both agree.
	goal := min(max(d.weight, min(percent, d.average)), max(percent, d.average))
	gap := goal - d.weight
	if underWay := gap*d.lastStep > 0 && math.Abs(gap) >= 0.5; !underWay && math.Abs(gap) < deadBand {
		d.lastStep = 0
		return
	}
	d.lastStep = min(max(gain*gap*d.weight/fullPercent, -maxStep), maxStep)
	d.weight = max(d.weight+d.lastStep, minPercent)
}
