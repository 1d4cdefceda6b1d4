package fitness

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/verdict"
	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// checkLateServer starts d2 before its server. script is a role's script, or empty.
func checkLateServer(t *testing.T, mode, script string) {
	t.Parallel()
	l := sarulab.New(t, 2, "")
	l.EditConfig("[timing]", "mode = '"+mode+"'\nprobe_ports = [80]\n"+script+"\n[timing]")
	d1, d2 := l.Nodes[0], l.Nodes[1]
	client := l.NewNS()
	l.Plug(client, "br0", "client", "10.9.0.9")
	l.ServeHTTP(d1.NS, ":80", "d1")
	d1.Start()
	l.AwaitBuckets("d1 serves", l.SharedBy(1))

	// The time outlasts the first seconds, in which a director has not heard the others' notices.
	d2.Start()
	for end := time.Now().Add(8 * time.Second); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		l.CountAnswers(client, "tcp4", "10.9.0.9", sarulab.VIP4+":80", 0, 0)
		if st, err := d2.Status(); err == nil && st.Share.OpenBuckets > 0 {
			t.Fatalf("d2 has %d buckets, and no server", st.Share.OpenBuckets)
		}
	}
	d1.AwaitVerdict(verdict.Degraded, "server_not_listening d2")

	l.ServeHTTP(d2.NS, ":80", "d2")
	l.AwaitBuckets("both serve", l.IsEvenlyShared)
	d1.AwaitVerdict(verdict.Healthy)
}

func TestDirectorTakesNoClientsBeforeItsServerListens(t *testing.T) {
	checkLateServer(t, "forward", "")
}

func TestLateServerKeepsClientsAwayInAllActiveModes(t *testing.T) {
	need.Long(t)
	t.Run("flood", func(t *testing.T) { checkLateServer(t, "flood", "") })
	t.Run("forward with a script", func(t *testing.T) { checkLateServer(t, "forward", "[notify]\nmaster = 'true'") })
}

func TestDirectorWhoseServerEndsStaysOutUntilItIsTheLast(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := sarulab.New(t, 2, "")
	l.EditConfig("[timing]", "mode = 'forward'\nprobe_ports = [80]\n[timing]")
	d1, d2 := l.Nodes[0], l.Nodes[1]
	servers := l.StartNameServers("tcp4", ":80")
	defer servers.Close()
	l.Start()

	servers.Stop(1)
	l.AwaitBuckets("d1 has all", sarulab.ServedWithout(d2))
	for end := time.Now().Add(3 * time.Second); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		if st, err := d2.Status(); err != nil || st.Share.OpenBuckets > 0 {
			t.Fatalf("d2 has buckets, and no server (%v)", err)
		}
	}

	// The last director serves whatever its server does.
	l.StopCleanly(d1)
	l.AwaitBuckets("d2 has all", sarulab.ServedWithout(d1))
}

// The servers run in containers, so no director ever has a listener.
func TestStartWithoutAnyListenerIsNoFault(t *testing.T) {
	t.Parallel()
	l := sarulab.NewKeptConnections(t, 2, "flood", "probe_ports = [8080]")
	faultMark := filepath.Join(l.Dir, "fault")
	l.EditConfig("[timing]", "[notify]\nfault = 'touch "+faultMark+"'\n[timing]")
	isOfListener := func(p verdict.Problem) bool { return p.Kind == fault.SourceListener.String() }
	for _, n := range l.Nodes {
		l.ServeInContainer(n)
		n.Start()
		n.AwaitStatus("has buckets", func(st *api.Status) bool {
			if st.Verdict != nil && slices.ContainsFunc(st.Verdict.Problems, isOfListener) {
				t.Errorf("the verdict of %s has %q", n.Name, st.Verdict.ProblemTexts())
			}
			return st.Share.OpenBuckets > 0
		})
	}
	if _, err := os.Stat(faultMark); err == nil {
		t.Error("the script for FAULT has run")
	}
}

// Divided by address, the probes reach a director only by chance.
func TestPairDividedByAddressReportsServersThatNeverListened(t *testing.T) {
	t.Parallel()
	l := sarulab.New(t, 2, "")
	l.EditConfig("[timing]", "sense = 'src-addr'\nprobe_ports = [80]\n[timing]")
	l.Start()
	l.Nodes[0].AwaitHealth(verdict.NotServed, sarulab.HasProblem("server_not_listening", "d1", "d2"))
	for _, n := range l.Nodes {
		l.ServeHTTP(n.NS, ":80", n.Name)
	}
	l.Nodes[0].AwaitVerdict(verdict.Healthy)
}

func TestLastDirectorReportsServerThatNeverListened(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := sarulab.NewKeptConnections(t, 2, "flood", "probe_ports = [8080]")
	d1, d2 := l.Nodes[0], l.Nodes[1]
	l.ServeInGo(d1.NS, d1.Name)
	d1.Start()
	l.AwaitBuckets("d1 serves", l.SharedBy(1))
	d2.Start()
	d1.AwaitVerdict(verdict.Degraded, "server_not_listening d2")
	time.Sleep(sarulab.PastLingering)
	l.StopCleanly(d1)
	l.AwaitBuckets("d2 has all", sarulab.ServedWithout(d1))
	time.Sleep(2 * sarulab.PastLingering)
	if st, err := d2.Status(); err != nil || st.Verdict.Level != verdict.NotServed {
		t.Errorf("every client is refused, and the verdict is %v: %q", st.Verdict.Level, st.Verdict.ProblemTexts())
	}
}

// No other director is left to probe the last one.
func TestLastDirectorReportsItsDeadServer(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := sarulab.New(t, 1, "")
	l.EditConfig("[timing]", "mode = 'forward'\nprobe_ports = [80]\n[timing]")
	d1 := l.Nodes[0]
	servers := l.StartNameServers("tcp4", ":80")
	defer servers.Close()
	l.Start()
	d1.Await(sarulab.IsHealthy)
	// The listener is looked at twice a second.
	time.Sleep(time.Second)
	servers.Stop(0)
	d1.AwaitVerdict(verdict.NotServed, "server_not_listening d1")
	servers.Start(l, d1, 0, "tcp4", ":80")
	d1.AwaitVerdict(verdict.Healthy)
}
