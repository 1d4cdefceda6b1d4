package main

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/verdict"
	"saru/test/need"
)

// checkLateServer starts d2 before its server. script is a role's script, or empty.
func checkLateServer(t *testing.T, mode, script string) {
	t.Parallel()
	l := newLab(t, 2, "")
	l.editConfig("[timing]", "mode = '"+mode+"'\nprobe_ports = [80]\n"+script+"\n[timing]")
	d1, d2 := l.nodes[0], l.nodes[1]
	client := l.newNS()
	l.plug(client, "br0", "client", "10.9.0.9")
	l.serveHTTP(d1.ns, ":80", "d1")
	d1.start()
	l.awaitBuckets("d1 serves", l.sharedBy(1))

	// The time outlasts the first seconds, in which a director has not heard the others' notices.
	d2.start()
	for end := time.Now().Add(8 * time.Second); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		l.countAnswers(client, "tcp4", "10.9.0.9", vip4+":80", 0, 0)
		if st, err := d2.status(); err == nil && st.Share.OpenBuckets > 0 {
			t.Fatalf("d2 has %d buckets, and no server", st.Share.OpenBuckets)
		}
	}
	d1.awaitVerdict(verdict.Degraded, "server_not_listening d2")

	l.serveHTTP(d2.ns, ":80", "d2")
	l.awaitBuckets("both serve", l.isEvenlyShared)
	d1.awaitVerdict(verdict.Healthy)
}

func TestDirectorTakesNoClientsBeforeItsServerListens(t *testing.T) { checkLateServer(t, "auto", "") }

func TestLateServerKeepsClientsAwayInAllActiveModes(t *testing.T) {
	need.Long(t)
	t.Run("flood", func(t *testing.T) { checkLateServer(t, "flood", "") })
	t.Run("forward with a script", func(t *testing.T) { checkLateServer(t, "forward", "[notify]\nmaster = 'true'") })
}

func TestServerThatEndsIsNotBlamedOnFlooding(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := newLab(t, 2, "")
	l.editConfig("[timing]", "mode = 'auto'\nprobe_ports = [80]\n[timing]")
	d1, d2 := l.nodes[0], l.nodes[1]
	servers := l.startNameServers("tcp4", ":80")
	defer servers.close()
	l.start()
	findModeComplaint := func() string {
		st, err := d1.status()
		l.must(err)
		return st.Share.NoFloodingReason
	}
	l.eventually("the LAN floods", findModeComplaint)

	servers.stop(1)
	l.awaitBuckets("d1 has all", servedWithout(d2))
	// A trial would begin within this time, and its clients would be refused.
	for end := time.Now().Add(9 * time.Second); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		if complaint := findModeComplaint(); complaint != "" {
			t.Fatalf("flooding has ended: %s", complaint)
		}
		if st, err := d2.status(); err != nil || st.Share.OpenBuckets > 0 {
			t.Fatalf("d2 has buckets, and no server (%v)", err)
		}
	}

	// The last director serves whatever its server does.
	l.stopCleanly(d1)
	l.awaitBuckets("d2 has all", servedWithout(d1))
}

// The servers run in containers, so no director ever has a listener.
func TestStartWithoutAnyListenerIsNoFault(t *testing.T) {
	t.Parallel()
	l := newKeepLab(t, 2, "flood", "probe_ports = [8080]")
	faultMark := filepath.Join(l.dir, "fault")
	l.editConfig("[timing]", "[notify]\nfault = 'touch "+faultMark+"'\n[timing]")
	isOfListener := func(p verdict.Problem) bool { return p.Kind == fault.SourceListener.String() }
	for _, n := range l.nodes {
		l.serveInContainer(n)
		n.start()
		n.awaitStatus("has buckets", func(st *api.Status) bool {
			if st.Verdict != nil && slices.ContainsFunc(st.Verdict.Problems, isOfListener) {
				t.Errorf("the verdict of %s has %q", n.name, st.Verdict.ProblemTexts())
			}
			return st.Share.OpenBuckets > 0
		})
	}
	if _, err := os.Stat(faultMark); err == nil {
		t.Error("the script for FAULT has run")
	}
}

func TestLastDirectorReportsServerThatNeverListened(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := newKeepLab(t, 2, "flood", "probe_ports = [8080]")
	d1, d2 := l.nodes[0], l.nodes[1]
	l.serveInGo(d1.ns, d1.name)
	d1.start()
	l.awaitBuckets("d1 serves", l.sharedBy(1))
	d2.start()
	d1.awaitVerdict(verdict.Degraded, "server_not_listening d2")
	time.Sleep(pastLingering)
	l.stopCleanly(d1)
	l.awaitBuckets("d2 has all", servedWithout(d1))
	time.Sleep(2 * pastLingering)
	if st, err := d2.status(); err != nil || st.Verdict.Level != verdict.NotServed {
		t.Errorf("every client is refused, and the verdict is %v: %q", st.Verdict.Level, st.Verdict.ProblemTexts())
	}
}

// No other director is left to probe the last one.
func TestLastDirectorReportsItsDeadServer(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := newLab(t, 1, "")
	l.editConfig("[timing]", "mode = 'auto'\nprobe_ports = [80]\n[timing]")
	d1 := l.nodes[0]
	servers := l.startNameServers("tcp4", ":80")
	defer servers.close()
	l.start()
	d1.await(isHealthy)
	// The listener is looked at twice a second.
	time.Sleep(time.Second)
	servers.stop(0)
	d1.awaitVerdict(verdict.NotServed, "server_not_listening d1")
	servers.start(l, d1, 0, "tcp4", ":80")
	d1.awaitVerdict(verdict.Healthy)
}
