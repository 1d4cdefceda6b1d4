package settings

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"saru/internal/config"
	"saru/test/lib/need"
)

func TestProfileAndLeaseAreValidated(t *testing.T) {
	for name, c := range map[string]struct {
		profile string
		lease   time.Duration
		is      time.Duration
		refused string
	}{
		"default":           {"default", 300 * time.Millisecond, 300 * time.Millisecond, ""},
		"a lease":           {"default", 2 * time.Second, 2 * time.Second, ""},
		"fast":              {"fast", 300 * time.Millisecond, 60 * time.Millisecond, ""},
		"fast and its own":  {"fast", 60 * time.Millisecond, 60 * time.Millisecond, ""},
		"fast and another":  {"fast", 100 * time.Millisecond, 0, `timing.lease = "100ms"`},
		"no such profile":   {"slow", 300 * time.Millisecond, 0, `timing.profile = "slow"`},
		"shorter than fast": {"default", 50 * time.Millisecond, 0, `timing.lease = "50ms"`},
		"too long":          {"default", time.Minute, 0, `timing.lease = "1m0s"`},
	} {
		f := DefaultFile()
		f.Timing.Profile, f.Timing.Lease = c.profile, LeaseDuration(c.lease)
		s := &Share{Lease: c.lease}
		err := f.validateTiming(s)
		if c.refused != "" {
			if err == nil || config.ExitStatus(err) != config.BadInputStatus || !strings.HasPrefix(err.Error(), c.refused) {
				t.Errorf("%s: %v", name, err)
			}
			continue
		}
		need.TimerFrequency(t, assumedHZ)
		if err != nil || s.Lease != c.is {
			t.Errorf("%s: lease %v, %v", name, s.Lease, err)
		}
	}
}

// keepalived's backup tolerates three adverts, so a converted owner must outlast a stall of that length
// whenever it begins.
func TestLongLeaseIsRenewedMoreOften(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct{ lease, tick, gossip time.Duration }{
		{60 * ms, 10 * ms, 20 * ms},
		{300 * ms, 50 * ms, 100 * ms},
		{1200 * ms, 200 * ms, 120 * ms},
		{2400 * ms, 250 * ms, 240 * ms},
		{3600 * ms, 300 * ms, 360 * ms},
	} {
		s := &Share{Lease: c.lease}
		if s.TickInterval() != c.tick || s.GossipInterval() != c.gossip {
			t.Errorf("a lease of %v ticks every %v and gossips every %v, want %v and %v", c.lease, s.TickInterval(), s.GossipInterval(), c.tick, c.gossip)
		}
	}
}

// A kernel whose timers are coarser than the peers assume enforces a shorter lease.
func TestCoarseTimersShortenKernelLease(t *testing.T) {
	s := &Share{Lease: 300 * time.Millisecond}
	for hz, want := range map[int]time.Duration{1000: 300, 250: 300, 100: 264} {
		if got := s.kernelLease(hz); got != want*time.Millisecond {
			t.Errorf("%d Hz: %v, want %v ms", hz, got, want)
		}
	}
	if hz := kernelHZ(); hz < 100 || hz > 10000 {
		t.Errorf("this kernel has %d Hz", hz)
	}
}

func TestResetDelayReachesTheFilter(t *testing.T) {
	for key, want := range map[string]time.Duration{``: 0, `reset_delay = "0s"`: 0, `reset_delay = "20s"`: 20 * time.Second} {
		s, err := loadFirstShare(t, strings.NewReplacer(`delay = "5s"`, key, `target    = "local"`, ``).Replace(fullConfig))
		if err != nil {
			t.Fatal(err)
		}
		if got := s.FilterConfig().ResetDelay; got != want {
			t.Errorf("%q: the filter delays resets by %v, want %v", key, got, want)
		}
	}
}

// Connections move with IPVS, and stay behind in a moving bucket where several directors serve.
func TestOnlySingleOwnerOfLocalConnectionsResetsAtOnce(t *testing.T) {
	for _, mode := range []Mode{ModeFlood, ModeForward, ModeSingle} {
		for _, usesIPVS := range []bool{true, false} {
			s, err := loadFirstShare(t, fullConfig)
			if err != nil {
				t.Fatal(err)
			}
			s.Mode = mode
			s.UsesIPVS = usesIPVS
			if got := s.FilterConfig().ResetsAtOnce; got != (mode == ModeSingle && !usesIPVS) {
				t.Errorf("mode %v, IPVS %t: resets at once: %t", mode, usesIPVS, got)
			}
		}
	}
}

func TestAutoLeaseKeysAreValidated(t *testing.T) {
	need.TimerFrequency(t, assumedHZ)
	for keys, want := range map[string]string{
		"lease = 'auto'":                      "300ms, or [60ms 90ms 120ms 180ms]",
		"lease = 'auto'; max_lease = '1s'":    "1s, or [200ms 300ms 400ms 600ms]",
		"lease = '1s'":                        "1s, or []",
		"lease = 1000000000":                  "1s, or []",
		"lease = 'auto'; max_lease = '100ms'": "use 300ms to 10s",
		"lease = 'auto'; profile = 'fast'":    "remove one",
		"max_lease = '1s'":                    "only with",
		"lease = 'auto'; trust_ping = true":   "cluster.ping",
		"lease = 'auto'; trust_ping = true; [cluster]; ping = ['10.9.0.1']": "300ms, or [60ms",
		"lease = 'AUTO'":   `or "auto"`,
		"lease = ['auto']": "a duration",
	} {
		f := DefaultFile()
		err := config.Parse("saru.toml", "[timing]\n"+strings.ReplaceAll(keys, "; ", "\n"), &f)
		var s Share
		if err == nil {
			err = f.validateLease(&s)
		}
		got := fmt.Sprintf("%v, or %v", s.Lease, s.ShortLeases)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: %s, want %q", keys, got, want)
		}
	}
}

// The machine that validates a file offline, such as Ansible's, need not have the directors' kernel.
func TestOfflineCheckIgnoresThisKernelsTimers(t *testing.T) {
	original := kernelHZ
	t.Cleanup(func() { kernelHZ = original })
	kernelHZ = func() int { return 100 }
	path := filepath.Join(t.TempDir(), "saru.toml")
	for _, line := range []string{`profile = "fast"`, `lease = "auto"`, `lease = "60ms"`} {
		if err := os.WriteFile(path, []byte("[timing]\n"+line+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := CheckOffline(path); err != nil {
			t.Errorf("%s is refused offline: %v", line, err)
		}
		if _, err := Read(path); err == nil || !strings.Contains(err.Error(), "100 Hz") {
			t.Errorf("%s gives %v on the director, want a refusal", line, err)
		}
	}
}
