package settings

import (
	"fmt"
	"math"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/config"
	"saru/membership"
)

const (
	fastProfileLease = 60 * time.Millisecond
	minLease         = fastProfileLease
	maxLease         = 10 * time.Second

	// defaultKeepConnsFor and maxKeepConnsFor are for timing.keep_connections. The default lets
	// most sessions of a proxy end, and is still a time that an operator can wait for a drain.
	defaultKeepConnsFor = 15 * time.Minute
	maxKeepConnsFor     = 7 * 24 * time.Hour

	// maxTimerDelayJiffies is by how many jiffies a kernel's timer may be late. Nodes that
	// wait for a lease to end allow for that delay, and assume that every kernel has at least
	// assumedHZ.
	maxTimerDelayJiffies = 6
	assumedHZ            = 250
)

// validateTiming validates the profile, the range of the lease, and the delays. The profile
// "fast" has a lease of 60 ms and an interval of 10 ms.
func (f *File) validateTiming(s *Share) error {
	switch f.Timing.Profile {
	case "default":
	case "fast":
		if s.Lease != defaultLease && s.Lease != fastProfileLease {
			return config.Invalidf("timing.lease = %q: the profile \"fast\" has a lease of %v; remove one of the two keys", s.Lease, fastProfileLease)
		}
		s.Lease = fastProfileLease
		if hz := kernelHZ(); !f.isOffline && hz < assumedHZ {
			return config.Invalidf("timing.profile = \"fast\": this kernel's timers have %d Hz, %d are needed; use \"default\"", hz, assumedHZ)
		}
	default:
		return config.Invalidf("timing.profile = %q: no such value; use \"default\" or \"fast\"", f.Timing.Profile)
	}
	if s.Lease < minLease || s.Lease > maxLease {
		return config.Invalidf("timing.lease = %q: use %v to %v", s.Lease, minLease, maxLease)
	}
	if !f.isOffline && s.kernelLease(kernelHZ()) < minLease/2 {
		return config.Invalidf("timing.lease = %q: this kernel's timers, of %d Hz, are too coarse for it; use a longer one", s.Lease, kernelHZ())
	}
	if s.MaxWaitForSyncd != 0 && s.MaxWaitForSyncd < time.Millisecond || s.MaxWaitForSyncd > time.Hour {
		return config.Invalidf("timing.delay = %q: use \"0s\", or \"1ms\" to \"1h\"", s.MaxWaitForSyncd)
	}
	if s.TCPResetDelay != 0 && s.TCPResetDelay < minTCPResetDelay || s.TCPResetDelay > time.Minute {
		return config.Invalidf("timing.reset_delay = %q: use \"0s\", or %q to \"1m\"", s.TCPResetDelay, minTCPResetDelay)
	}
	if keep := f.Timing.KeepConnsFor.Std(); keep < 0 || keep > maxKeepConnsFor {
		return config.Invalidf("timing.keep_connections = %q: use \"0s\" to \"168h\"", keep)
	}
	return nil
}

// KeepsLocalConns reports whether the directors answer clients themselves, and keep their
// connections when buckets move. That needs a mode in which packets can reach several directors.
func (s *Share) KeepsLocalConns() bool {
	return !s.UsesIPVS && s.HasFilter() && !s.Mode.HasSingleOwner()
}

// LimitsAllKeptConns reports whether timing.keep_connections applies to every move. Its default
// applies only to drains, because nobody waits for the end of another move.
func (f *File) LimitsAllKeptConns() bool { return f.setsKeepConns }

// TickInterval returns the time between two heartbeats. It is a sixth of a short lease, and a twelfth
// of a long one. An owner is sure to outlast only a stall of the lease less one interval, and a long
// lease is chosen for the sake of such stalls.
func (s *Share) TickInterval() time.Duration {
	const calmInterval = 250 * time.Millisecond
	return min(s.Lease/6, max(calmInterval, s.Lease/12))
}

// KernelLease is the lease that this kernel enforces. It is shorter than Lease if the
// kernel's timers are coarser than the peers assume.
func (s *Share) KernelLease() time.Duration { return s.kernelLease(kernelHZ()) }

func (s *Share) kernelLease(hz int) time.Duration {
	late, allowed := maxTimerDelayJiffies*time.Second/time.Duration(hz), maxTimerDelayJiffies*time.Second/assumedHZ
	return s.Lease - max(0, late-allowed)
}

// kernelHZ returns the number of jiffies in a second. The coarse clock advances once a jiffy
// (time(7)). Tests replace it.
var kernelHZ = func() int {
	var tick unix.Timespec
	if err := unix.ClockGetres(unix.CLOCK_MONOTONIC_COARSE, &tick); err != nil || tick.Nano() <= 0 {
		// No kernel is slower than this.
		return 100
	}
	return int(time.Second / time.Duration(tick.Nano()))
}

// GossipInterval is how often a node pings one other member. It grows more slowly than a long lease,
// because blocked gossip must still show within seconds.
func (s *Share) GossipInterval() time.Duration {
	return min(s.Lease/3, max(defaultLease/3, s.Lease/10))
}

// TCPResetDelayAfterMove is how long unknown connections get no TCP reset in a bucket that
// came from a running director. It covers the time for which the previous owner still serves
// established flows, and the delivery of its last updates by syncd.
const TCPResetDelayAfterMove = membership.DefaultLinger + membership.DefaultBarrierWait + time.Second

// LocalResetDelay is how long unknown connections get no TCP reset after a director with local
// servers has ceased to admit their bucket. That director may only have stalled. The clients of a
// dead one wait so much longer for their reset.
const LocalResetDelay = 5 * time.Second

// AdvisedTCPResetDelay is how long a connection that IPVS does not know gets no reset. In this
// time saru notices that the services are gone, or syncd restores the entries of a reloaded
// table. "saru init" writes it. The default is no delay, because it also slows the resets that
// clients need.
const AdvisedTCPResetDelay = 5 * time.Second

// AdvisedRoutedLease is what "saru init" writes for mode routed without an election. No packet
// depends on the lease there, and each director sends its heartbeats to every other one. A longer
// lease would make the probes slower (proberules.ReplyTimeout).
const AdvisedRoutedLease = time.Second

// minTCPResetDelay gives saru enough time to notice that the services are gone, and to mute the
// resets.
const minTCPResetDelay = 3 * time.Second

// A LeaseDuration is the value of timing.lease: a duration, or "auto".
type LeaseDuration config.Duration

const autoLease = LeaseDuration(math.MinInt64)

// UnmarshalText implements encoding.TextUnmarshaler.
func (l *LeaseDuration) UnmarshalText(b []byte) error {
	if string(b) == "auto" {
		*l = autoLease
		return nil
	}
	if err := (*config.Duration)(l).UnmarshalText(b); err != nil {
		return fmt.Errorf(`%w, or "auto"`, err)
	}
	return nil
}

// MarshalText is the inverse of UnmarshalText.
func (l LeaseDuration) MarshalText() ([]byte, error) { return []byte(l.String()), nil }

// Std lets package config recognize a number whose unit was forgotten.
func (l LeaseDuration) Std() time.Duration { return time.Duration(l) }

func (l LeaseDuration) String() string {
	if l == autoLease {
		return "auto"
	}
	return time.Duration(l).String()
}

// validateLease validates timing.lease, and the keys that go with "auto".
func (f *File) validateLease(s *Share) error {
	t := &f.Timing
	s.TrustPing = t.TrustPing
	if t.TrustPing && (t.Lease != autoLease || len(f.Cluster.PingNodes) == 0 || len(s.Voters) > 0) {
		return config.Invalidf("timing.trust_ping = true: it needs timing.lease = \"auto\", cluster.ping and quorum \"lan\"; set these, or remove the key")
	}
	if t.Lease != autoLease {
		s.Lease = time.Duration(t.Lease)
		if t.MaxLease.Std() != defaultLease {
			return config.Invalidf("timing.max_lease = %q: only with timing.lease = \"auto\"; set that, or remove the key", t.MaxLease)
		}
		return nil
	}
	s.Lease, s.ShortLeases = t.MaxLease.Std(), membership.ShortLeases(t.MaxLease.Std())
	switch {
	case t.Profile == "fast":
		return config.Invalidf("timing.lease = \"auto\": the profile \"fast\" has a fixed lease; remove one of the two keys")
	case s.Lease < defaultLease || s.Lease > maxLease:
		return config.Invalidf("timing.max_lease = %q: use %v to %v", t.MaxLease, defaultLease, maxLease)
	case !f.isOffline && kernelHZ() < assumedHZ:
		return config.Invalidf("timing.lease = \"auto\": this kernel's timers have %d Hz, %d are needed; use a fixed lease", kernelHZ(), assumedHZ)
	}
	return nil
}
