package capacity

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A System is a way to run directors.
type System string

// The systems. Routed and those named so forward by IPIP, and the others by direct routing.
const (
	Plain      System = "plain"
	PlainIPIP  System = "plain-ipip"
	Kernel     System = "kernel"
	KernelIPIP System = "kernel-ipip"
	FloodBPF   System = "bpf"
	FloodNft   System = "nftables"
	Routed     System = "routed"
)

func (s System) usesTunnel() bool     { return s == Routed || s == PlainIPIP || s == KernelIPIP }
func (s System) floods() bool         { return s == FloodBPF || s == FloodNft }
func (s System) usesKernelSync() bool { return s == Kernel || s == KernelIPIP }

// HasDaemons reports whether the directors run saru and syncd.
func (s System) HasDaemons() bool { return s.floods() || s == Routed }

// maxDirectors is the lab's limit.
const maxDirectors = 8

// A Cluster is a system with its number of directors.
type Cluster struct {
	System    System `json:"system"`
	Directors int    `json:"directors"`
}

func (c Cluster) String() string {
	if !c.System.HasDaemons() {
		return string(c.System)
	}
	return fmt.Sprintf("%s:%d", c.System, c.Directors)
}

// plain returns the single director that forwards as c does.
func (c Cluster) plain() Cluster {
	if c.System.usesTunnel() {
		return Cluster{PlainIPIP, 1}
	}
	return Cluster{Plain, 1}
}

// Saturation stands for the rate at which the guest's processor is about targetBusy busy.
const Saturation = 0

// A Load is a kind of connection, with the number that begin in a second.
type Load struct {
	Kind Kind
	Rate int
}

// Loads returns each of the kinds at each of the rates. Without rates it returns the usual
// ones, which are as many as the emulator's time allows.
func (c Cluster) Loads(kinds []Kind, rates []int) []Load {
	var loads []Load
	for _, kind := range kinds {
		chosen := rates
		if len(rates) == 0 {
			chosen = c.usualRates(kind)
		}
		for _, rate := range chosen {
			loads = append(loads, Load{kind, rate})
		}
	}
	return loads
}

func (c Cluster) usualRates(kind Kind) []int {
	switch {
	case kind == Slow || c.Directors > 2:
		return []int{Saturation}
	case kind == Long:
		return []int{100, Saturation}
	case c.System.floods() && c.Directors == 2:
		return []int{100, 2000, Saturation}
	}
	return []int{100, 1000, Saturation}
}

const (
	// leadInTime is for how long connections begin before the steady time. It is longer than any
	// connection, and lets syncd's window open.
	leadInTime = 300 * time.Millisecond
	// maxQuietRate is a rate at which the window stays closed.
	maxQuietRate = 200
	// steadyTime is the part of a load that is measured. It ends before the first entry expires.
	steadyTime = 240 * time.Millisecond
	// minConnections lengthens the steady time at a low rate.
	minConnections = 48
	maxRate        = 100_000
)

// planLoad returns within what span a load's connections begin, and the part of it that precedes
// the steady time.
func planLoad(kind Kind, rate int) (leadIn, span time.Duration) {
	if leadIn = leadInTime; rate <= maxQuietRate {
		leadIn = kind.lifetime()
	}
	return leadIn, leadIn + max(steadyTime, minConnections*time.Second/time.Duration(rate))
}

// guessSaturation returns the first rate to try. Its rough times, in microseconds of the whole
// guest, only save attempts. They err high, since an overload may move buckets.
// idleBusy is how busy the processor is without clients.
func (c Cluster) guessSaturation(kind Kind, idleBusy float64) int {
	n := float64(c.Directors)
	perPacket, perConn, perSecond := 10.8, 9.0, 0.0
	switch {
	case c.System == Routed:
		perPacket = 13 + 0.3*n
	case c.System == FloodBPF:
		perPacket = 8.6 + 4.2*n
	case c.System == FloodNft:
		perPacket = 8.6 + 6*n
	}
	if c.System.HasDaemons() {
		if perConn, perSecond = 10, 8000*n; kind != Short {
			perConn, perSecond = 20+15*n, perSecond+5000*n*(n-1)
		}
	}
	free := max(0.05, targetBusy-idleBusy-perSecond/microsPerSecond)
	return int(free * microsPerSecond / (perConn + perPacket*float64(len(scripts[kind]))))
}

// ParseClusters reads a list such as "plain,bpf:2,routed:8".
func ParseClusters(list string) ([]Cluster, error) {
	return parseList(list, "cluster", func(word string) (Cluster, error) {
		name, size, hasSize := strings.Cut(word, ":")
		system := System(name)
		n, err := strconv.Atoi(size)
		switch {
		case !hasSize && (system == Plain || system == PlainIPIP):
			return Cluster{system, 1}, nil
		case !hasSize && system.usesKernelSync():
			return Cluster{system, 2}, nil
		case system.HasDaemons() && err == nil && n >= 1 && n <= maxDirectors:
			return Cluster{system, n}, nil
		}
		return Cluster{}, fmt.Errorf("give plain, plain-ipip, kernel, kernel-ipip, or bpf:N, nftables:N or routed:N with 1 to %d directors", maxDirectors)
	})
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

// ParseRates reads a list such as "100,max", which may be empty.
func ParseRates(list string) ([]int, error) {
	if strings.TrimSpace(list) == "" {
		return nil, nil
	}
	return parseList(list, "rate", func(word string) (int, error) {
		if word == "max" {
			return Saturation, nil
		}
		if n, err := strconv.Atoi(word); err == nil && n >= 10 && n <= maxRate {
			return n, nil
		}
		return 0, fmt.Errorf("give max, or 10 to %d connections a second", maxRate)
	})
}

// parseList reads words that are separated by commas or spaces, and omits repetitions.
func parseList[T comparable](list, what string, parse func(string) (T, error)) ([]T, error) {
	words := strings.Fields(strings.ReplaceAll(list, ",", " "))
	if len(words) == 0 {
		words = []string{""}
	}
	var values []T
	for _, word := range words {
		v, err := parse(word)
		if err != nil {
			return nil, fmt.Errorf("%s %q: %w", what, word, err)
		}
		if !slices.Contains(values, v) {
			values = append(values, v)
		}
	}
	return values, nil
}
