package settings

import (
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/config"
	"saru/membership"
)

const (
	fastLease = 60 * time.Millisecond
	minLease  = fastLease
	maxLease  = 10 * time.Second

	// lateJiffies is by how many jiffies a kernel's timer may be late. Nodes that wait for a
	// lease to end allow for that delay, and assume that every kernel has at least assumedHZ.
	lateJiffies = 6
	assumedHZ   = 250
)

// validateTiming validates the profile, the range of the lease, and the delays. The profile
// "fast" has a lease of 60 ms and an interval of 10 ms.
func (f *File) validateTiming(s *Share) error {
	switch f.Timing.Profile {
	case "default":
	case "fast":
		if s.Lease != defaultLease && s.Lease != fastLease {
			return config.Invalidf("timing.lease = %q: the profile \"fast\" has a lease of %v; remove one of the two keys", s.Lease, fastLease)
		}
		s.Lease = fastLease
		if hz := kernelHZ(); hz < assumedHZ {
			return config.Invalidf("timing.profile = \"fast\": this kernel's timers have %d Hz, %d are needed; use \"default\"", hz, assumedHZ)
		}
	default:
		return config.Invalidf("timing.profile = %q: no such value; use \"default\" or \"fast\"", f.Timing.Profile)
	}
	if s.Lease < minLease || s.Lease > maxLease {
		return config.Invalidf("timing.lease = %q: use %v to %v", s.Lease, minLease, maxLease)
	}
	if s.kernelLease(kernelHZ()) < minLease/2 {
		return config.Invalidf("timing.lease = %q: this kernel's timers, of %d Hz, are too coarse for it; use a longer one", s.Lease, kernelHZ())
	}
	if s.Delay != 0 && s.Delay < time.Millisecond || s.Delay > time.Hour {
		return config.Invalidf("timing.delay = %q: use \"0s\", or \"1ms\" to \"1h\"", s.Delay)
	}
	if s.ResetDelay != 0 && s.ResetDelay < minResetDelay || s.ResetDelay > time.Minute {
		return config.Invalidf("timing.reset_delay = %q: use \"0s\", or %q to \"1m\"", s.ResetDelay, minResetDelay)
	}
	return nil
}

// Interval is the time between two ticks: six in a lease.
func (s *Share) Interval() time.Duration { return s.Lease / 6 }

// KernelLease is the lease that this kernel enforces. It is shorter than Lease if the
// kernel's timers are coarser than the peers assume.
func (s *Share) KernelLease() time.Duration { return s.kernelLease(kernelHZ()) }

func (s *Share) kernelLease(hz int) time.Duration {
	late, allowed := lateJiffies*time.Second/time.Duration(hz), lateJiffies*time.Second/assumedHZ
	return s.Lease - max(0, late-allowed)
}

// kernelHZ returns the number of jiffies in a second. The coarse clock advances once a jiffy
// (time(7)).
func kernelHZ() int {
	var tick unix.Timespec
	if err := unix.ClockGetres(unix.CLOCK_MONOTONIC_COARSE, &tick); err != nil || tick.Nano() <= 0 {
		// No kernel is slower than this.
		return 100
	}
	return int(time.Second / time.Duration(tick.Nano()))
}

// GossipInterval is how often a node pings one other member.
func (s *Share) GossipInterval() time.Duration { return s.Lease / 3 }

// GossipKeyDays estimates after how many days a cluster of that size has used up its key.
// memberlist seals the gossip of all nodes and shares with one AES-GCM key and random nonces,
// which is safe for 2^32 messages (crypto/cipher, NewGCMWithRandomNonce).
func (s *Share) GossipKeyDays(nodes int) int {
	const pingAndAck = 2
	perDay := float64(pingAndAck*nodes*len(s.All())) * 24 / s.GossipInterval().Hours()
	return int((1 << 32) / perDay)
}

// ResetDelayAfterMove is how long unknown connections get no reset in a bucket that came from
// a running director. It covers the giver's lingering and the delivery of its last updates.
const ResetDelayAfterMove = membership.DefaultLinger + membership.DefaultBarrierWait + time.Second

// AdvisedResetDelay is how long a connection that IPVS does not know gets no reset. In this time
// saru notices that the services are gone, or syncd restores the entries of a reloaded table.
// "saru init" writes it. The default is no delay, because it also slows the resets that clients need.
const AdvisedResetDelay = 5 * time.Second

// minResetDelay gives saru enough time to notice that the services are gone, and to mute the
// resets.
const minResetDelay = 3 * time.Second
