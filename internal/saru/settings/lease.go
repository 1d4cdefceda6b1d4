package settings

import (
	"fmt"
	"math"
	"time"

	"saru/internal/config"
	"saru/membership"
)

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

func (l LeaseDuration) String() string {
	if l == autoLease {
		return "auto"
	}
	return time.Duration(l).String()
}

// validateLease validates timing.lease, and the keys that go with "auto".
func (f *File) validateLease(s *Share) error {
	t := &f.Timing
	if s.TrustPing = t.TrustPing; t.TrustPing && (t.Lease != autoLease || len(f.Cluster.Ping) == 0 || len(s.Voters) > 0) {
		return config.Invalidf("timing.trust_ping = true: it needs timing.lease = \"auto\", cluster.ping and quorum \"lan\"; set these, or remove the key")
	}
	if t.Lease != autoLease {
		if s.Lease = time.Duration(t.Lease); t.MaxLease.Std() != defaultLease {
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
	case kernelHZ() < assumedHZ:
		return config.Invalidf("timing.lease = \"auto\": this kernel's timers have %d Hz, %d are needed; use a fixed lease", kernelHZ(), assumedHZ)
	}
	return nil
}
