package main

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"saru/internal/saru/verdict"
	"saru/test/need"
	"saru/test/released"
)

// An addressLab is a modeLab whose directors begin with vip4 alone. A client sends datagrams to
// that address throughout.
type addressLab struct {
	*modeLab
	listByNode map[*node]string
}

const addressesThatStay = `["` + vip4 + `"]`

func newAddressLab(t *testing.T, keys string) *addressLab {
	l := &addressLab{newModeLab(t, 2, keys), map[*node]string{}}
	l.editConfig(fmt.Sprintf("[%q, %q]", vip4, vip6), addressesThatStay)
	l.setFlooding("on", l.nodes...)
	for _, n := range l.nodes {
		l.listByNode[n] = addressesThatStay
	}
	return l
}

func (l *addressLab) editAddresses(n *node, list string) {
	l.Helper()
	n.editOwnConfig("addresses = "+l.listByNode[n], "addresses = "+list)
	l.listByNode[n] = list
}

func (l *addressLab) reloadAddresses(n *node, list string) {
	l.Helper()
	l.editAddresses(n, list)
	n.signal(syscall.SIGHUP)
}

// awaitAnswers waits until exactly that many directors answer for each address, and no connection
// fails.
func (l *addressLab) awaitAnswers(directors int, vips ...string) {
	l.Helper()
	for _, vip := range vips {
		l.eventually(vip+" is answered", func() string {
			by := map[string]bool{}
			err := inNamespace(l.host, func() error {
				for range 40 {
					who, err := fetchName("tcp", ":0", net.JoinHostPort(vip, "80"))
					if by[who] = true; err != nil {
						return err
					}
				}
				return nil
			})
			if err != nil || len(by) != directors {
				return fmt.Sprint(by, err)
			}
			return ""
		})
	}
}

// flowElement matches a set's element for one client's flow. Such an element expires by itself
// after a minute.
var flowElement = regexp.MustCompile(`\S+ \. \S+ \. \d+ \. \d+ \. \w+ timeout \S+ expires \S+`)

// awaitNoTrace waits until n's addresses, routes and rules no longer have any of the texts.
func (n *node) awaitNoTrace(texts ...string) {
	n.Helper()
	n.eventually(n.name+" has given the addresses up", func() string {
		state := n.showNetwork() + flowElement.ReplaceAllString(n.run(n.ns, "nft list ruleset"), "")
		for _, text := range texts {
			if strings.Contains(state, text) {
				return text + " is in\n" + state
			}
		}
		return ""
	})
}

// checkUndisturbed fails if any director has had trouble, and returns how many buckets each has.
func (l *lab) checkUndisturbed() (openBuckets string) {
	l.Helper()
	for _, d := range l.nodes {
		events, err := d.saru("events", "--verbose")
		l.must(err)
		for _, trouble := range []string{"restored kernel state", "foreign", "degraded", "gives its share"} {
			if strings.Contains(events, trouble) {
				l.Errorf("%s has %q in its events:\n%s", d.name, trouble, events)
			}
		}
		st, err := d.status()
		l.must(err)
		openBuckets += fmt.Sprint(st.Share.OpenBuckets, " ")
	}
	return openBuckets
}

func isNotAboutAddresses(p verdict.Problem) bool {
	return !strings.Contains(p.Cause, "share.addresses")
}

// The new list has the share's first IPv6 address and a network, and so changes the filter most.
func TestReloadAddsAndRemovesAddressesOneDirectorAtATime(t *testing.T) {
	need.Target(t, "test-modes")
	const more = `["10.9.0.101", "` + vip4 + `", "` + vip6 + `", "10.9.0.128/30"]`
	for i, c := range []struct{ mode, backend string }{
		{"flood", "nftables"},
		{"flood", "bpf"},
		{"flood", "nfqueue"},
		{"forward", "nftables"},
		{"forward", "bpf"},
		{"auto", "nftables"},
		{"single", "nftables"},
		{"single", "bpf"},
		{"single", "nfqueue"},
	} {
		t.Run(c.mode+" "+c.backend, func(t *testing.T) {
			if i > 0 {
				need.LongCase(t)
			}
			l := newAddressLab(t, fmt.Sprintf("mode = %q\nbackend = %q\nprobe_ports = [80]", c.mode, c.backend))
			d1, d2, serving := l.nodes[0], l.nodes[1], 2
			if c.mode == "single" {
				serving = 1
			}
			l.startEach()
			l.awaitHealthEverywhere(0)
			l.awaitAnswers(serving, vip4)
			defer l.startTraffic()()
			time.Sleep(pace.lease)
			since, buckets := time.Now(), l.checkUndisturbed()
			checkConnections := l.holdConnections(l.host, vip4)

			l.reloadAddresses(d1, more)
			d1.await(hasAddresses("10.9.0.101"))
			l.awaitHealthTextEverywhere(1, "share.addresses differs")
			if need.LongForm(t) {
				// Probes of an address that only one director has would fail by now.
				time.Sleep(8 * time.Second)
			}
			for _, n := range l.nodes {
				if st, err := n.status(); err != nil || slices.ContainsFunc(st.Verdict.Problems, isNotAboutAddresses) {
					t.Errorf("%s has more than the difference to report: %+v, %v, %v", n.name, st.Verdict, st.ProbeCountByOutcome, err)
				}
			}
			checkConnections()
			l.reloadAddresses(d2, more)
			l.awaitAnswers(serving, "10.9.0.101", vip6, "10.9.0.130", vip4)
			l.awaitHealthEverywhere(0)

			l.reloadAddresses(d2, addressesThatStay)
			d2.awaitNoTrace("10.9.0.101", vip6, "10.9.0.128")
			l.reloadAddresses(d1, addressesThatStay)
			d1.awaitNoTrace("10.9.0.101", vip6, "10.9.0.128")
			l.awaitHealthEverywhere(0)
			checkConnections()
			l.checkSeamless("four reloads", since)
			l.checkNoDuplicates()
			if now := l.checkUndisturbed(); now != buckets {
				t.Errorf("the buckets have moved: %s, were %s", now, buckets)
			}
			l.stopCleanly(d1)
		})
	}
}

func TestRestartsInTurnChangeAddressesWithoutGap(t *testing.T) {
	need.Target(t, "test-modes")
	need.Long(t)
	l := newAddressLab(t, "")
	l.start()
	defer l.startTraffic()()
	time.Sleep(pace.lease)
	since := time.Now()
	for _, n := range l.nodes {
		l.stopCleanly(n)
		l.editAddresses(n, `["`+vip4+`", "10.9.0.101"]`)
		n.start()
		l.awaitBuckets(n.name+" has joined", l.sharedBy(2))
	}
	l.awaitAnswers(2, "10.9.0.101")
	l.checkSeamless("two restarts", since)
	l.checkNoDuplicates()
}

func TestReloadChangesOwnersNetworkAndScriptsAddresses(t *testing.T) {
	need.Target(t, "test-modes")
	l := newAddressLab(t, "mode = 'single'\nlocal = 'owner'\nprefer = ['d1']\nroutes = []")
	d1, d2 := l.nodes[0], l.nodes[1]
	seenByScript := filepath.Join(l.dir, "seen")
	d2.editOwnConfig("[timing]", fmt.Sprintf("[notify]\nmaster = \"sh -c 'echo $SARU_ADDRESSES >%s'\"\n[timing]", seenByScript))
	l.startEach()
	d2.await(isServedBy("d1"), hasStandby("d2"))
	l.editConfig("routes = []", `routes = ["172.29.4.0/24 via 10.9.0.9 src 10.9.0.101"]`)
	for _, n := range l.nodes {
		l.reloadAddresses(n, `["`+vip4+`", "10.9.0.101/24 label eth0:new"]`)
	}
	l.awaitAnswers(1, "10.9.0.101")
	l.awaitHealthEverywhere(0)
	if text := d1.showNetwork(); !strings.Contains(text, "eth0:new") || !strings.Contains(text, "172.29.4.0/24") {
		t.Errorf("the owner lacks the label or the route:\n%s", text)
	}
	l.must(d1.command("move", "1", "d2"))
	l.checkServedBy(d2, "10.9.0.101")
	l.eventually("the script knows the new address", func() string {
		if seen, _ := os.ReadFile(seenByScript); string(seen) != vip4+" 10.9.0.101\n" {
			return "it got " + string(seen)
		}
		return ""
	})

	d2.editOwnConfig(`["172.29.4.0/24 via 10.9.0.9 src 10.9.0.101"]`, "[]")
	l.reloadAddresses(d2, addressesThatStay)
	d2.awaitNoTrace("10.9.0.101", "172.29.4.0")
	l.checkServedBy(d2, vip4)
}

func TestAddressesThatCannotBeAppliedAreReportedUntilUndone(t *testing.T) {
	l := newAddressLab(t, "mode = 'single'")
	l.nodes = l.nodes[:1]
	d1 := l.nodes[0]
	d1.editOwnConfig(`, "10.9.0.3"`, "")
	d1.start()
	l.awaitAnswers(1, vip4)
	d1.exec("sysctl", "-w", "net.ipv6.conf.lo.disable_ipv6=1")
	for list, cause := range map[string]string{`[]`: "restart saru to apply the change", `["` + vip6 + `", "10.9.0.101"]`: "IPv6 is switched off on lo"} {
		l.reloadAddresses(d1, list)
		d1.awaitWarning(cause)
		l.checkServedBy(d1, vip4)
		l.reloadAddresses(d1, addressesThatStay)
		d1.awaitNoTrace("10.9.0.101", vip6)
		l.eventually("the fault is over", func() string {
			if out, _ := d1.saru("health"); strings.Contains(out, "share.addresses") {
				return out
			}
			return ""
		})
	}
}

// Beside a director before 0.3.0 a reload waits, until that director is restarted with the new list.
func TestAddressChangeWaitsBesideOlderRelease(t *testing.T) {
	need.Target(t, "test-modes")
	need.Long(t)
	released.ForEach(t, func(t *testing.T, r released.Release) {
		old := released.Binaries(t, r).Saru
		l := newAddressLab(t, "")
		d1, d2 := l.nodes[0], l.nodes[1]
		startReleased := func() {
			d2.startWith(nil, "sh", "-c", `shift; exec "$0" "$@"`, old)
			l.awaitAnswers(2, vip4)
		}
		d1.start()
		startReleased()
		const more = `["` + vip4 + `", "10.9.0.101"]`
		l.reloadAddresses(d1, more)
		if r.Before(released.V030) {
			d1.awaitExit("health", 1, "d2 runs an older version, which cannot serve beside other addresses")
		} else {
			d1.awaitExit("health", 1, "10.9.0.101")
			d1.await(hasAddresses(vip4, "10.9.0.101"))
		}
		l.awaitAnswers(2, vip4)
		d2.signal(syscall.SIGTERM)
		d2.wait()
		l.editAddresses(d2, more)
		startReleased()
		l.awaitAnswers(2, "10.9.0.101")
	})
}

// Under LVS-NAT every service is part of the division, so that a new address needs another.
func TestAddressesChangeUnderNATByReloadAndRestart(t *testing.T) {
	need.IPVS(t, need.Cluster)
	need.Long(t)
	site := natSites["IPv4"]
	l, client, _ := site.build(t, 2)
	d1, d2 := l.nodes[0], l.nodes[1]
	const one, two = `["10.9.0.100"]`, `["10.9.0.100", "10.9.0.101"]`
	for _, n := range l.nodes {
		l.run(n.ns, "ipvsadm -A -t 10.9.0.101:443 -s rr -p 300")
		l.run(n.ns, "ipvsadm -a -t 10.9.0.101:443 -r 192.168.6.21:8080 -m")
	}
	port := 20000
	ask := func(to string) {
		t.Helper()
		l.countAnswers(client, "tcp4", site.client, to, port, port+19)
		port += 20
	}
	awaitDivision := func(n *node, hasNewService bool) {
		t.Helper()
		l.eventually(n.name+" has the division", func() string {
			st, err := n.status()
			if err != nil || strings.Contains(fmt.Sprint(st.Share.Services), "10.9.0.101") != hasNewService || st.Share.IsDivisionChanging {
				return fmt.Sprintf("%+v, %v", st, err)
			}
			return ""
		})
	}
	restart := func(n *node, old, list string) {
		t.Helper()
		l.stopCleanly(n)
		n.editOwnConfig(old, list)
		n.start()
		l.awaitBuckets(n.name+" has joined", l.sharedBy(2))
		ask("10.9.0.100:80")
	}
	l.start()
	d1.editOwnConfig(one, two)
	d1.signal(syscall.SIGHUP)
	d1.awaitWarning("another division, which waits for d2")
	ask("10.9.0.100:80")
	// The restarted director takes the division of the one that serves.
	restart(d1, two, two)
	awaitDivision(d1, false)
	d2.editOwnConfig(one, two)
	d2.signal(syscall.SIGHUP)
	awaitDivision(d1, true)
	awaitDivision(d2, true)
	ask("10.9.0.100:80")
	ask("10.9.0.101:443")

	restart(d2, two, one)
	d1.editOwnConfig(two, `["10.9.0.101"]`)
	d1.signal(syscall.SIGHUP)
	d1.awaitWarning(site.vip + " is the source of the real servers' outgoing connections")
	d1.editOwnConfig(`["10.9.0.101"]`, one)
	d1.signal(syscall.SIGHUP)
	awaitDivision(d1, false)
	ask("10.9.0.100:80")
}
