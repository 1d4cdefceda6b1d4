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
	minWeightPercent  = 10
	fullWeightPercent = 100
)

// These constants tune how a Damper moves a weight towards the one that the server asks for.
// Steps and gaps are in percent of the configured weight.
const (
	// loadSmoothingFactor gives an exponential moving average over ten load reports.
	loadSmoothingFactor = 2.0 / (10 + 1)
	weightStepInterval  = 10 * time.Second
	maxWeightStep       = 10
	// weightDeadBand is the smallest gap between the requested and the current weight that
	// makes a steady weight move.
	weightDeadBand = 5
	weightStepGain = 0.2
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
	weightPercent, averageRequestedPercent float64
	// lastWeightStep is the last change of weightPercent, or 0 while the weight is steady.
	lastWeightStep   float64
	lastWeightStepAt time.Time

	maxConn uint32
	// requestedZeroWeight is true if the server's last percentage was 0. agentRequestedDrain
	// and agentReportedDown are true after the agent has sent "drain" or "down", or a synonym.
	requestedZeroWeight, agentRequestedDrain, agentReportedDown bool
}

// Load returns the damped weight, the connection limit and the flags that follow from the
// server's reports so far.
func (d *Damper) Load() Load {
	return Load{Percent: uint32(math.Round(d.weightPercent)), MaxConn: d.maxConn, Drain: d.requestedZeroWeight || d.agentRequestedDrain, Down: d.agentReportedDown}
}

// DrainCauses reports why Load.Drain is set: because the server's last percentage was 0, or
// because its agent sent the word "drain". A percentage above 0 ends the first cause, and the
// word "ready" the second.
func (d *Damper) DrainCauses() (byPercent, byWord bool) {
	return d.requestedZeroWeight, d.agentRequestedDrain
}

// Resume continues from the load that another director's Damper reached at the given time. The
// flags are those of DrainCauses.
func (d *Damper) Resume(l Load, byPercent, byWord bool, at time.Time) {
	*d = Damper{
		weightPercent: float64(l.Percent), averageRequestedPercent: float64(l.Percent), lastWeightStepAt: at,
		maxConn: l.MaxConn, requestedZeroWeight: byPercent, agentRequestedDrain: byWord, agentReportedDown: l.Down,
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
			d.agentReportedDown = word != "up"
		case "ready", "drain", "maint":
			d.agentRequestedDrain = word != "ready"
		}
		if number, is := strings.CutPrefix(word, "maxconn:"); is {
			if n, err := strconv.ParseUint(number, 10, 32); err == nil {
				d.maxConn = uint32(n)
			}
		} else if number, is := strings.CutSuffix(word, "%"); is {
			if percent, ok := parsePercent(number); ok {
				d.recordRequestedWeight(percent, now)
			}
		}
	}
}

// RecordExitStatus records the exit status of a program that follows keepalived's
// misc_dynamic. A status of 2 or more asks for the weight status−2, which is limited here to
// the configured weight.
func (d *Damper) RecordExitStatus(status int, configured uint32, now time.Time) {
	if status >= 2 && configured > 0 {
		d.recordRequestedWeight(fullWeightPercent*float64(status-2)/float64(configured), now)
	}
}

// RecordSummary records a monitor's output. The first number of its first line is the
// server's utilization in percent. Output without one changes nothing.
func (d *Damper) RecordSummary(output string, now time.Time) {
	line, _, _ := strings.Cut(output, "\n")
	for word := range strings.FieldsSeq(line) {
		if busy, ok := parsePercent(strings.TrimSuffix(word, "%")); ok {
			d.recordRequestedWeight(max(fullWeightPercent-busy, 1), now)
			return
		}
	}
}

func parsePercent(s string) (float64, bool) {
	n, err := strconv.ParseFloat(s, 64)
	return n, err == nil && n >= 0 && !math.IsInf(n, 0)
}

// recordRequestedWeight records the weight that the server asks for, and moves the damped weight
// towards it if a step is due.
func (d *Damper) recordRequestedWeight(percent float64, now time.Time) {
	d.requestedZeroWeight = percent == 0
	if d.requestedZeroWeight {
		return
	}
	if d.weightPercent == 0 {
		d.weightPercent, d.averageRequestedPercent = fullWeightPercent, fullWeightPercent
	}
	percent = min(percent, fullWeightPercent)
	d.averageRequestedPercent += loadSmoothingFactor * (percent - d.averageRequestedPercent)
	if now.Sub(d.lastWeightStepAt) < weightStepInterval {
		return
	}
	d.lastWeightStepAt = now

	// The average lags and the last reading is noisy, so go only as far as both agree.
	goal := min(max(d.weightPercent, min(percent, d.averageRequestedPercent)), max(percent, d.averageRequestedPercent))
	gap := goal - d.weightPercent
	if underWay := gap*d.lastWeightStep > 0 && math.Abs(gap) >= 0.5; !underWay && math.Abs(gap) < weightDeadBand {
		d.lastWeightStep = 0
		return
	}
	d.lastWeightStep = min(max(weightStepGain*gap*d.weightPercent/fullWeightPercent, -maxWeightStep), maxWeightStep)
	d.weightPercent = max(d.weightPercent+d.lastWeightStep, minWeightPercent)
}
