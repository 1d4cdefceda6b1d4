package capacity

import (
	"fmt"
	"strconv"
	"time"
)

const (
	// loadsPerCell is the number of loads whose median is a cell's figure.
	loadsPerCell = 3
	// arrivalTime is the time within which a load's connections begin. With their lifetime and
	// their expiry, a load takes two seconds.
	arrivalTime = 500 * time.Millisecond
	// targetBusy is how busy the guest's processor should be at the highest rate. The rest absorbs
	// the bursts of random arrivals.
	targetBusy = 0.85
	// Above maxBusy syncd waits for the processor, and its batches are no longer the usual ones.
	maxBusy = 0.96
	// minRate and maxRate are connections a second.
	minRate, maxRate = 100, 400_000

	// minWindowRate is a rate of one director's own connections that keeps syncd's default window
	// fully open.
	minWindowRate = 600
	// leadInRate is the rate of the short connections that open the window before a load.
	leadInRate = 8000
	// busyRate gives half as many packets again as saru takes for a busy machine. It notices them within
	// busyLeadInTime, and after the first time it glances only when firstWatchTime is over.
	busyRate       = 500
	busyLeadInTime = 1800 * time.Millisecond
	firstWatchTime = 4 * time.Second
	longWindow     = time.Second
)

// HighestRate stands for the rate at which the guest's processor is about targetBusy busy.
const HighestRate = 0

// leadInTime returns how long leadInRate takes to open syncd's window fully.
func (c Cluster) leadInTime() time.Duration {
	if c.HasLongWindow {
		return 400 * time.Millisecond
	}
	return 30 * time.Millisecond
}

// opensWindow reports whether the cluster's rate keeps syncd's window open.
func (c Cluster) opensWindow(rate int) bool {
	return c.System.hasDaemons() && rate/c.activeDirectors() >= minWindowRate
}

// guessRate returns the rate of a cell's first load. Its rough times are microseconds of the whole
// guest. Later loads follow what was measured, so a wrong guess only widens the spread.
func (c Cluster) guessRate(kind Kind, idleBusy float64) int {
	const harnessPerPacket, plainPerPacket = 5.3, 6.2
	packets, peers := float64(len(scripts[kind])), float64(c.activeDirectors()-1)
	perConn := packets * (harnessPerPacket + plainPerPacket)
	if c.System.hasDaemons() {
		perConn += 6 + 1.2*packets
	}
	if c.System.hasDaemons() && kind != Short && !c.HasLongWindow {
		perConn += 10 + 12*peers
	}
	// Four packets of each connection always pass IPVS.
	perConn -= (packets - 4) * map[string]float64{"tc": 3, "xdp": 6}[c.FastPath]
	if c.System.floods() {
		perConn += peers * packets * map[string]float64{"": 4.5, "tc": 4.5, "xdp": 3}[c.FastPath]
	}
	if c.System == Single {
		perConn += packets * 1.5
	}
	if c.HasFurtherShares {
		perConn += packets * furtherShares * 2
	}
	if c.System == Forward {
		perConn += peers * packets * (harnessPerPacket + map[string]float64{"": 4, "tc": 4, "xdp": 2}[c.FastPath])
	}
	return fitRate(perConn/(1+peers), idleBusy)
}

// fitRate returns the rate that keeps the guest targetBusy busy, if each connection takes perConn
// microseconds of it, and it is idleBusy busy without clients.
func fitRate(perConn, idleBusy float64) int {
	return int(max(minRate, min(maxRate, (targetBusy-idleBusy)*microsPerSecond/perConn)))
}

// ParseKinds reads a list such as "short,long".
func ParseKinds(list string) ([]Kind, error) {
	return parseList(list, "kind", func(word string) (Kind, error) {
		if kind := Kind(word); scripts[kind] != nil {
			return kind, nil
		}
		return "", fmt.Errorf("give %s, %s or %s", Short, Slow, Long)
	})
}

// ParseRates reads a list such as "100,max".
func ParseRates(list string) ([]int, error) {
	return parseList(list, "rate", func(word string) (int, error) {
		if word == "max" {
			return HighestRate, nil
		}
		if n, err := strconv.Atoi(word); err == nil && n >= minRate && n <= maxRate {
			return n, nil
		}
		return 0, fmt.Errorf("give max, or %d to %d connections a second", minRate, maxRate)
	})
}
