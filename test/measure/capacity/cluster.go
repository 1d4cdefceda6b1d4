package capacity

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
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
	Forward    System = "forward"
	Single     System = "single"
	Spread     System = "spread"
	Routed     System = "routed"
)

func (s System) usesTunnel() bool     { return s == Routed || s == PlainIPIP || s == KernelIPIP }
func (s System) floods() bool         { return s == FloodBPF || s == FloodNft }
func (s System) hasBuckets() bool     { return s.floods() || s == Forward }
func (s System) usesKernelSync() bool { return s == Kernel || s == KernelIPIP }

// hasDaemons reports whether the directors run saru and syncd.
func (s System) hasDaemons() bool { return s.hasBuckets() || s == Single || s == Spread || s == Routed }

// mode returns share.mode of a system with daemons.
func (s System) mode() string {
	if s == FloodBPF || s == FloodNft {
		return "flood"
	}
	return string(s)
}

// backend returns the backend that a system with a filter must use.
func (s System) backend() string {
	if s == FloodNft {
		return "nftables"
	}
	return "bpf"
}

// maxDirectors is the lab's limit.
const maxDirectors = 8

// A Cluster is a system with its number of directors and its settings.
type Cluster struct {
	System    System `json:"system"`
	Directors int    `json:"directors"`
	// FastPath is share.fast_path, or empty for the default.
	FastPath string `json:"fast_path,omitempty"`
	// HasLongWindow sets sync.max_delay to longWindow, with the scheduler mh and sloppy mode.
	HasLongWindow bool `json:"long_window,omitempty"`
	// HasFurtherShares adds furtherShares shares in mode single, which get no clients.
	HasFurtherShares bool `json:"further_shares,omitempty"`
}

const furtherShares = 4

func (c Cluster) String() string {
	name := string(c.System)
	if !c.System.hasDaemons() {
		return name
	}
	if c.FastPath != "" {
		name += "+" + c.FastPath
	}
	if c.HasLongWindow {
		name += "+window"
	}
	if c.HasFurtherShares {
		name += "+shares"
	}
	return fmt.Sprintf("%s:%d", name, c.Directors)
}

// FileName is the start of the names of the cluster's files.
func (c Cluster) FileName() string { return strings.ReplaceAll(c.String(), ":", "-") }

// plain returns the single director that forwards as c does.
func (c Cluster) plain() Cluster {
	if c.System.usesTunnel() {
		return Cluster{System: PlainIPIP, Directors: 1}
	}
	return Cluster{System: Plain, Directors: 1}
}

// activeDirectors returns the number of directors that share the connections.
func (c Cluster) activeDirectors() int {
	if c.System.hasDaemons() && c.System != Single {
		return c.Directors
	}
	return 1
}

// ParseClusters reads a list such as "plain,bpf:2,routed+xdp:8".
func ParseClusters(list string) ([]Cluster, error) { return parseList(list, "cluster", parseCluster) }

func parseCluster(word string) (Cluster, error) {
	switch system := System(word); {
	case system == Plain || system == PlainIPIP:
		return Cluster{System: system, Directors: 1}, nil
	case system.usesKernelSync():
		return Cluster{System: system, Directors: 2}, nil
	}
	name, size, _ := strings.Cut(word, ":")
	parts := strings.Split(name, "+")
	c := Cluster{System: System(parts[0])}
	var err error
	c.Directors, err = strconv.Atoi(size)
	if !c.System.hasDaemons() || err != nil || c.Directors < 1 || c.Directors > maxDirectors {
		return c, fmt.Errorf("give plain, plain-ipip, kernel, kernel-ipip, or bpf:N, nftables:N, forward:N, single:N, spread:N or routed:N with 1 to %d directors", maxDirectors)
	}
	for _, variant := range parts[1:] {
		switch {
		case (variant == "tc" || variant == "xdp") && c.System != FloodNft && c.FastPath == "":
			c.FastPath = variant
		case variant == "window" && c.System == Routed:
			c.HasLongWindow = true
		case variant == "shares" && c.System == Single:
			c.HasFurtherShares = true
		default:
			return c, errors.New("give +tc or +xdp after any mode but nftables, +window after routed, and +shares after single")
		}
	}
	return c, nil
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
