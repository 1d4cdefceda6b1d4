package reload

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"saru/internal/saru/verdict"
	"saru/test/lib/need"
	"saru/test/lib/released"
	"saru/test/lib/sarulab"
)

// flowElement matches a set's element for one client's flow. Such an element expires by itself
// after a minute.
var flowElement = regexp.MustCompile(`\S+ \. \S+ \. \d+ \. \d+ \. \w+ timeout \S+ expires \S+`)

// awaitNoTrace waits until n's addresses, routes and rules no longer have any of the texts.
func awaitNoTrace(n *sarulab.Node, texts ...string) {
	n.Helper()
	n.Eventually(n.Name+" has given the addresses up", func() string {
		state := n.ShowNetwork() + flowElement.ReplaceAllString(n.RunIn(n.NS, "nft list ruleset"), "")
		for _, text := range texts {
			if strings.Contains(state, text) {
				return text + " is in\n" + state
			}
		}
		return ""
	})
}

// checkUndisturbed fails if any director has had trouble, and returns how many buckets each has.
func checkUndisturbed(l *sarulab.Lab) (openBuckets string) {
	l.Helper()
	for _, d := range l.Nodes {
		events, err := d.Saru("events", "--verbose")
		l.Must(err)
		for _, trouble := range []string{"restored kernel state", "foreign", "degraded", "gives its share"} {
			if strings.Contains(events, trouble) {
				l.Errorf("%s has %q in its events:\n%s", d.Name, trouble, events)
			}
		}
		st, err := d.Status()
		l.Must(err)
		openBuckets += fmt.Sprint(st.Share.OpenBuckets, " ")
	}
	return openBuckets
}

func isNotAboutAddresses(p verdict.Problem) bool {
	return !strings.Contains(p.Cause, "share.addresses")
}

// The new list has the share's first IPv6 address and a network, and so changes the filter most.
func TestReloadAddsAndRemovesAddressesOneDirectorAtATime(t *testing.T) {
	const more = `["10.9.0.101", "` + sarulab.VIP4 + `", "` + sarulab.VIP6 + `", "10.9.0.128/30"]`
	for i, c := range []struct{ mode, backend string }{
		{"flood", "nftables"},
		{"flood", "bpf"},
		{"flood", "nfqueue"},
		{"forward", "nftables"},
		{"forward", "bpf"},
		{"single", "nftables"},
		{"single", "bpf"},
		{"single", "nfqueue"},
	} {
		t.Run(c.mode+" "+c.backend, func(t *testing.T) {
			if i > 0 {
				need.LongCase(t)
			}
			l := sarulab.NewChangingAddresses(t, fmt.Sprintf("mode = %q\nbackend = %q\nprobe_ports = [80]", c.mode, c.backend))
			d1, d2, serving := l.Nodes[0], l.Nodes[1], 2
			if c.mode == "single" {
				serving = 1
			}
			l.StartEach()
			l.AwaitHealthEverywhere(0)
			l.AwaitAnswers(serving, sarulab.VIP4)
			defer l.StartTraffic()()
			time.Sleep(sarulab.Pace.Lease)
			since, buckets := time.Now(), checkUndisturbed(l.Lab)
			checkConnections := holdConnections(l.Lab, l.Host, sarulab.VIP4)

			l.ReloadAddresses(d1, more)
			d1.Await(sarulab.HasAddresses("10.9.0.101"))
			l.AwaitHealthTextEverywhere(1, "share.addresses differs")
			if need.LongForm(t) {
				// Probes of an address that only one director has would fail by now.
				time.Sleep(8 * time.Second)
			}
			for _, n := range l.Nodes {
				if st, err := n.Status(); err != nil || slices.ContainsFunc(st.Verdict.Problems, isNotAboutAddresses) {
					t.Errorf("%s has more than the difference to report: %+v, %v, %v", n.Name, st.Verdict, st.ProbeCountByOutcome, err)
				}
			}
			checkConnections()
			l.ReloadAddresses(d2, more)
			l.AwaitAnswers(serving, "10.9.0.101", sarulab.VIP6, "10.9.0.130", sarulab.VIP4)
			l.AwaitHealthEverywhere(0)

			l.ReloadAddresses(d2, sarulab.AddressesThatStay)
			awaitNoTrace(d2, "10.9.0.101", sarulab.VIP6, "10.9.0.128")
			l.ReloadAddresses(d1, sarulab.AddressesThatStay)
			awaitNoTrace(d1, "10.9.0.101", sarulab.VIP6, "10.9.0.128")
			l.AwaitHealthEverywhere(0)
			checkConnections()
			l.CheckSeamless("four reloads", since)
			l.CheckNoDuplicates()
			if now := checkUndisturbed(l.Lab); now != buckets {
				t.Errorf("the buckets have moved: %s, were %s", now, buckets)
			}
			l.StopCleanly(d1)
		})
	}
}

func TestRestartsInTurnChangeAddressesWithoutGap(t *testing.T) {
	need.Long(t)
	l := sarulab.NewChangingAddresses(t, "")
	l.Start()
	defer l.StartTraffic()()
	time.Sleep(sarulab.Pace.Lease)
	since := time.Now()
	for _, n := range l.Nodes {
		l.StopCleanly(n)
		l.EditAddresses(n, `["`+sarulab.VIP4+`", "10.9.0.101"]`)
		n.Start()
		l.AwaitBuckets(n.Name+" has joined", l.SharedBy(2))
	}
	l.AwaitAnswers(2, "10.9.0.101")
	l.CheckSeamless("two restarts", since)
	l.CheckNoDuplicates()
}

func TestReloadChangesOwnersNetworkAndScriptsAddresses(t *testing.T) {
	l := sarulab.NewChangingAddresses(t, "mode = 'single'\nlocal = 'owner'\nprefer = ['d1']\nroutes = []")
	d1, d2 := l.Nodes[0], l.Nodes[1]
	seenByScript := filepath.Join(l.Dir, "seen")
	d2.EditOwnConfig("[timing]", fmt.Sprintf("[notify]\nmaster = \"sh -c 'echo $SARU_ADDRESSES >%s'\"\n[timing]", seenByScript))
	l.StartEach()
	d2.Await(sarulab.IsServedBy("d1"), sarulab.HasStandby("d2"))
	l.EditConfig("routes = []", `routes = ["172.29.4.0/24 via 10.9.0.9 src 10.9.0.101"]`)
	for _, n := range l.Nodes {
		l.ReloadAddresses(n, `["`+sarulab.VIP4+`", "10.9.0.101/24 label eth0:new"]`)
	}
	l.AwaitAnswers(1, "10.9.0.101")
	l.AwaitHealthEverywhere(0)
	if text := d1.ShowNetwork(); !strings.Contains(text, "eth0:new") || !strings.Contains(text, "172.29.4.0/24") {
		t.Errorf("the owner lacks the label or the route:\n%s", text)
	}
	l.Must(d1.Command("move", "1", "d2"))
	l.CheckServedBy(d2, "10.9.0.101")
	l.Eventually("the script knows the new address", func() string {
		if seen, _ := os.ReadFile(seenByScript); string(seen) != sarulab.VIP4+" 10.9.0.101\n" {
			return "it got " + string(seen)
		}
		return ""
	})

	d2.EditOwnConfig(`["172.29.4.0/24 via 10.9.0.9 src 10.9.0.101"]`, "[]")
	l.ReloadAddresses(d2, sarulab.AddressesThatStay)
	awaitNoTrace(d2, "10.9.0.101", "172.29.4.0")
	l.CheckServedBy(d2, sarulab.VIP4)
}

func TestAddressesThatCannotBeAppliedAreReportedUntilUndone(t *testing.T) {
	l := sarulab.NewChangingAddresses(t, "mode = 'single'")
	l.Nodes = l.Nodes[:1]
	d1 := l.Nodes[0]
	d1.EditOwnConfig(`, "10.9.0.3"`, "")
	d1.Start()
	l.AwaitAnswers(1, sarulab.VIP4)
	d1.Exec("sysctl", "-w", "net.ipv6.conf.lo.disable_ipv6=1")
	for list, cause := range map[string]string{`[]`: "restart saru to apply the change", `["` + sarulab.VIP6 + `", "10.9.0.101"]`: "IPv6 is switched off on lo"} {
		l.ReloadAddresses(d1, list)
		d1.AwaitWarning(cause)
		l.CheckServedBy(d1, sarulab.VIP4)
		l.ReloadAddresses(d1, sarulab.AddressesThatStay)
		awaitNoTrace(d1, "10.9.0.101", sarulab.VIP6)
		l.Eventually("the fault is over", func() string {
			if out, _ := d1.Saru("health"); strings.Contains(out, "share.addresses") {
				return out
			}
			return ""
		})
	}
}

// A released director goes on serving beside a longer list of addresses, and then starts with that list.
func TestAddressesChangeBesideRelease(t *testing.T) {
	need.Long(t)
	old := released.Binaries(t, released.Newest).Saru
	l := sarulab.NewChangingAddresses(t, "")
	d1, d2 := l.Nodes[0], l.Nodes[1]
	startReleased := func() {
		d2.StartProgram(old)
		l.AwaitAnswers(2, sarulab.VIP4)
	}
	d1.Start()
	startReleased()
	const more = `["` + sarulab.VIP4 + `", "10.9.0.101"]`
	l.ReloadAddresses(d1, more)
	d1.AwaitExit("health", 1, "10.9.0.101")
	d1.Await(sarulab.HasAddresses(sarulab.VIP4, "10.9.0.101"))
	l.AwaitAnswers(2, sarulab.VIP4)
	d2.Signal(syscall.SIGTERM)
	d2.Wait()
	l.EditAddresses(d2, more)
	startReleased()
	l.AwaitAnswers(2, "10.9.0.101")
}

// Under LVS-NAT every service is part of the division, so that a new address needs another.
func TestAddressesChangeUnderNATByReloadAndRestart(t *testing.T) {
	need.IPVS(t, need.Cluster)
	need.Long(t)
	site := sarulab.NATNetworks["IPv4"]
	l, client, _ := site.Build(t, 2)
	d1, d2 := l.Nodes[0], l.Nodes[1]
	const one, two = `["10.9.0.100"]`, `["10.9.0.100", "10.9.0.101"]`
	for _, n := range l.Nodes {
		l.RunIn(n.NS, "ipvsadm -A -t 10.9.0.101:443 -s rr -p 300")
		l.RunIn(n.NS, "ipvsadm -a -t 10.9.0.101:443 -r 192.168.6.21:8080 -m")
	}
	port := 20000
	ask := func(to string) {
		t.Helper()
		l.CountAnswers(client, "tcp4", site.Client, to, port, port+19)
		port += 20
	}
	awaitDivision := func(n *sarulab.Node, hasNewService bool) {
		t.Helper()
		l.Eventually(n.Name+" has the division", func() string {
			st, err := n.Status()
			if err != nil || strings.Contains(fmt.Sprint(st.Share.Services), "10.9.0.101") != hasNewService || st.Share.IsDivisionChanging {
				return fmt.Sprintf("%+v, %v", st, err)
			}
			return ""
		})
	}
	restart := func(n *sarulab.Node, old, list string) {
		t.Helper()
		l.StopCleanly(n)
		n.EditOwnConfig(old, list)
		n.Start()
		l.AwaitBuckets(n.Name+" has joined", l.SharedBy(2))
		ask("10.9.0.100:80")
	}
	l.Start()
	d1.EditOwnConfig(one, two)
	d1.Signal(syscall.SIGHUP)
	d1.AwaitWarning("another division, which waits for d2")
	ask("10.9.0.100:80")
	// The restarted director takes the division of the one that serves.
	restart(d1, two, two)
	awaitDivision(d1, false)
	d2.EditOwnConfig(one, two)
	d2.Signal(syscall.SIGHUP)
	awaitDivision(d1, true)
	awaitDivision(d2, true)
	ask("10.9.0.100:80")
	ask("10.9.0.101:443")

	restart(d2, two, one)
	d1.EditOwnConfig(two, `["10.9.0.101"]`)
	d1.Signal(syscall.SIGHUP)
	d1.AwaitWarning(site.VIP + " is the source of the real servers' outgoing connections")
	d1.EditOwnConfig(`["10.9.0.101"]`, one)
	d1.Signal(syscall.SIGHUP)
	awaitDivision(d1, false)
	ask("10.9.0.100:80")
}
