package core

import (
	"testing"
	"time"

	"saru/health"
)

// With the default timing, saru needs the rest of five seconds to move the share.
func TestDirectorKnowsSoonThatItAloneReachesNoServer(t *testing.T) {
	second := *connectCheck
	second.Mark = 1
	for seed := range uint64(24) {
		w := newWorld(t, seed, 2+int(seed%2), farm(1, 1+int(seed%3), []*health.Check{&second}[:seed/12]...))
		w.run(w.randomDuration(time.Second))
		d := w.directors[0]
		d.misses = allServers
		w.runUntil(4200*time.Millisecond, "the problem is known", func() bool { return d.unreachableServersProblem != "" })
		if !d.Reachability().ReachesNoServer || w.directors[1].unreachableServersProblem != "" {
			t.Errorf("seed %d: %+v, and the peer says %q", seed, d.Reachability(), w.directors[1].unreachableServersProblem)
		}
		d.misses = nil
		w.runUntil(4*time.Second, "the problem is over", func() bool { return d.unreachableServersProblem == "" && !d.Reachability().ReachesNoServer })
	}
}

// All servers hang or refuse for all directors, for any length of time.
func TestOutageOfAllServersIsBlamedOnNoDirector(t *testing.T) {
	for seed := range uint64(12) {
		w := newWorld(t, seed, 2+int(seed%2), farm(1, 1+int(seed%3)))
		watch := func(d time.Duration) {
			for end := w.now + d; w.now < end; {
				w.run(50 * time.Millisecond)
				for _, d := range w.directors {
					if r := d.Reachability(); r.ReachesNoServer || r.IsCutOff || d.unreachableServersProblem != "" {
						t.Fatalf("seed %d, at %v: %s has %+v", seed, w.now, d.Name, r)
					}
				}
			}
		}
		for i := range 20 {
			for _, d := range w.directors {
				if i%2 == 0 {
					d.misses = allServers
				}
			}
			w.dead[server(0, 0)], w.dead[server(0, 1)], w.dead[server(0, 2)] = true, true, true
			watch(w.randomDuration(5 * time.Second))
			for _, d := range w.directors {
				d.misses = nil
			}
			clear(w.dead)
			watch(2*time.Second + w.randomDuration(3*time.Second))
		}
	}
}

func TestDirectorIsCutOffOnlyIfNeitherPeersNorServersAnswer(t *testing.T) {
	w := newWorld(t, 1, 2, farm(1, 2))
	d := w.directors[0]
	d.side, w.dead[server(0, 0)], w.dead[server(0, 1)] = 1, true, true
	if w.run(10 * time.Second); d.Reachability().IsCutOff {
		t.Error("the servers refuse, and the director counts as cut off")
	}
	clear(w.dead)
	w.run(5 * time.Second)
	d.misses = allServers
	w.runUntil(4200*time.Millisecond, "cut off", func() bool { return d.Reachability().IsCutOff })
}
