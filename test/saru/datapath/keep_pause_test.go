package main

import (
	"syscall"
	"testing"
	"time"

	"saru/internal/saru/api"
	"saru/internal/saru/settings"
	"saru/test/need"
)

func hasAllBuckets(s *api.ShareStatus) bool { return s.OpenBuckets == s.TotalBuckets }

// d1 has connections in its own buckets, and kept ones in those of d2.
func TestProxysConnectionsSurvivePause(t *testing.T) {
	for _, mode := range []string{"forward", "flood", "auto"} {
		t.Run(mode, func(t *testing.T) {
			if mode != "forward" {
				need.LongCase(t)
			}
			t.Parallel()
			l := newKeepLab(t, 2, mode, "")
			l.serveOnAllInGo()
			d1, d2 := l.startAndHold()
			d1.awaitGossip("d2")
			d2.awaitGossip("d1")
			l.talk()
			d1.signal(syscall.SIGSTOP)
			d2.awaitShare("has taken over", hasAllBuckets)
			d1.signal(syscall.SIGCONT)
			l.awaitBuckets("both serve again", l.isEvenlyShared)
			l.checkHeld("/")
		})
	}
}

// At a repair, flooded packets may reach the deaf director before the first heartbeat does.
func TestDeafDirectorResetsNoConnectionOfItsSuccessor(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := newKeepLab(t, 2, "flood", "")
	l.serveOnAllInGo()
	_, d2 := l.startAndHold()
	l.held = nil
	time.Sleep(pastLingering)
	l.run(l.switchNS, "nft add table bridge deaf { chain frames { type filter hook forward priority 0 ; oifname d1 drop ; } ; }")
	d2.awaitShare("has taken over", hasAllBuckets)
	l.hold(d2)
	time.Sleep(settings.LocalResetDelay)
	l.run(l.switchNS, "nft insert rule bridge deaf frames tcp dport "+keptPort+" accept")
	for range 2 {
		l.checkHeld("/")
	}
}
