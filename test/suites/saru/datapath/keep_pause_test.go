package datapath

import (
	"syscall"
	"testing"
	"time"

	"saru/internal/saru/settings"
	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// d1 has connections in its own buckets, and kept ones in those of d2.
func TestProxysConnectionsSurvivePause(t *testing.T) {
	for _, mode := range []string{"forward", "flood"} {
		t.Run(mode, func(t *testing.T) {
			if mode != "forward" {
				need.LongCase(t)
			}
			t.Parallel()
			l := sarulab.NewKeptConnections(t, 2, mode, "")
			l.ServeOnAllInGo()
			d1, d2 := l.StartAndHold()
			d1.AwaitGossip("d2")
			d2.AwaitGossip("d1")
			l.Talk()
			d1.Signal(syscall.SIGSTOP)
			d2.AwaitShare("has taken over", sarulab.HasAllBuckets)
			d1.Signal(syscall.SIGCONT)
			l.AwaitBuckets("both serve again", l.IsEvenlyShared)
			l.CheckHeld("/")
		})
	}
}

// At a repair, flooded packets may reach the deaf director before the first heartbeat does.
func TestDeafDirectorResetsNoConnectionOfItsSuccessor(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := sarulab.NewKeptConnections(t, 2, "flood", "")
	l.ServeOnAllInGo()
	_, d2 := l.StartAndHold()
	l.Held = nil
	time.Sleep(sarulab.PastLingering)
	l.RunIn(l.SwitchNS, "nft add table bridge deaf { chain frames { type filter hook forward priority 0 ; oifname d1 drop ; } ; }")
	d2.AwaitShare("has taken over", sarulab.HasAllBuckets)
	l.Hold(d2)
	time.Sleep(settings.LocalResetDelay)
	l.RunIn(l.SwitchNS, "nft insert rule bridge deaf frames tcp dport "+sarulab.KeptPort+" accept")
	for range 2 {
		l.CheckHeld("/")
	}
}
