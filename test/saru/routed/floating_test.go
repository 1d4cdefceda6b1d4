package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"saru/internal/saru/verdict"
	"saru/test/need"
)

// A cloudLab is a routedLab with a mock of a provider's API, which moves the router's route. A
// director's notify.master calls it. It waits for the seconds in the file NAME.delay, and fails
// while NAME.fail exists. The last call to end wins.
type cloudLab struct {
	*routedLab
	mu sync.Mutex
	// target is the director that the floating address leads to.
	target string
}

func newCloudLab(t *testing.T, quorum string) *cloudLab {
	l := &cloudLab{routedLab: newRoutedLab(t, 3, `prefer = ["d1", "d2", "d3"]`)}
	call, calls := filepath.Join(l.dir, "call"), filepath.Join(l.dir, "calls")
	l.must(os.WriteFile(call, fmt.Appendf(nil, `#!/bin/sh
[ ! -e "$1.fail" ] || { echo quota exceeded; exit 1; }
[ ! -e "$1.delay" ] || sleep "$(cat "$1.delay")"
echo "${1##*/}" >>%s
`, calls), 0o700))
	l.editConfig("[timing]", quorum+"\n[timing]")
	for _, n := range l.nodes {
		n.editOwnConfig("[share]", fmt.Sprintf("[notify]\nmaster = '%s %s/%s'\ntimeout = '8s'\nrepeat = '1h'\n[share]", call, l.dir, n.name))
	}
	done := make(chan struct{})
	l.goUntilCleanup(func() { close(done) }, func() {
		for tick := time.Tick(20 * time.Millisecond); ; {
			select {
			case <-done:
				return
			case <-tick:
			}
			// The file is missing until the first call.
			text, _ := os.ReadFile(calls)
			if names := strings.Fields(string(text)); len(names) > 0 {
				l.moveAddress(names[len(names)-1])
			}
		}
	})
	return l
}

func (l *cloudLab) moveAddress(name string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if i := slices.IndexFunc(l.nodes, func(n *node) bool { return n.name == name }); i >= 0 && name != l.target {
		if err := (&node{ns: l.switchNS}).sh("ip route replace " + routedVIP + " via " + l.nodes[i].addr); err != nil {
			l.Error(err)
		}
		l.target = name
	}
}

func (l *cloudLab) awaitAddressAt(name string) {
	l.Helper()
	l.eventually("the address leads to "+name, func() string {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.target != name {
			return "it leads to " + l.target
		}
		return ""
	})
}

func (l *cloudLab) setAPI(file, text string) {
	l.must(os.WriteFile(filepath.Join(l.dir, file), []byte(text), 0o600))
}

// isolateD3 is a script for the router. It takes "add" or "del".
const isolateD3 = "ip rule %[1]s iif d3 blackhole; for d in d1 d2; do ip rule %[1]s iif $d to 10.1.3.2 blackhole; done"

const majorityOfThree = "quorum = 'majority'\nvoters = ['d1', 'd2', 'd3']"

func TestFloatingAddressFollowsTheElectedDirectorWithoutLoss(t *testing.T) {
	l := newCloudLab(t, majorityOfThree)
	d1, d2, d3 := l.nodes[0], l.nodes[1], l.nodes[2]
	l.startReady()
	l.awaitAddressAt("d1")
	d2.await(hasElected("d1"))
	stream := l.sendStream(4)

	// The former owner forwards while a slow call is under way.
	l.setAPI("d3.delay", "2")
	d1.checkOutput("move 1 d3", 0, "d3 has share 1")
	l.awaitAddressAt("d3")
	d3.checkOutput("drain", 0, "")
	l.awaitAddressAt("d1")
	l.checkNothingWasLost(stream)

	l.setAPI("d2.fail", "")
	d1.kill()
	d3.awaitRoutedProblem("the floating address may lead to another director, even a dead one")
	l.must(os.Remove(filepath.Join(l.dir, "d2.fail")))
	l.awaitAddressAt("d2")
}

// A director's route is ready up to a lease before it can be elected.
func TestFloatingAddressMovesToANewDirectorAsSoonAsAllIsHealthy(t *testing.T) {
	l := newCloudLab(t, majorityOfThree)
	d1, d2, d3 := l.nodes[0], l.nodes[1], l.nodes[2]
	d1.start()
	d2.start()
	l.awaitAddressAt("d1")
	d3.start()
	d1.await(isHealthy, directorsServe(3, 3))
	d1.checkOutput("move 1 d3", 0, "d3 has share 1")
	l.awaitAddressAt("d3")
}

// A director that had no majority counts as less fit for a lease longer, and its route does not show that.
func TestFloatingAddressMovesToAReturnedDirectorAsSoonAsAllIsHealthy(t *testing.T) {
	need.Long(t)
	l := newCloudLab(t, majorityOfThree)
	d1 := l.nodes[0]
	l.startReady()
	l.awaitAddressAt("d1")
	l.script(l.switchNS, isolateD3, "add")
	d1.await(misses("d3", verdict.NodeUnreachable))
	l.script(l.switchNS, isolateD3, "del")
	d1.await(isHealthy, directorsServe(3, 3))
	d1.checkOutput("move 1 d3", 0, "d3 has share 1")
}

func TestFloatingAddressReturnsAfterACallThatWasOvertaken(t *testing.T) {
	need.Long(t)
	l := newCloudLab(t, majorityOfThree)
	d1 := l.nodes[0]
	l.startReady()
	l.awaitAddressAt("d1")
	l.setAPI("d2.delay", "4")
	d1.checkOutput("move 1 d2", 0, "")
	d1.checkOutput("move 1 d3", 0, "")
	for _, name := range []string{"d3", "d2", "d3"} {
		l.awaitAddressAt(name)
	}
}

func TestFloatingAddressReturnsAfterASplit(t *testing.T) {
	need.Long(t)
	l := newCloudLab(t, "")
	l.startReady()
	l.awaitAddressAt("d1")
	// The repetition that follows d1's election must be over.
	time.Sleep(9 * time.Second)
	l.script(l.switchNS, isolateD3, "add")
	l.awaitAddressAt("d3")
	l.script(l.switchNS, isolateD3, "del")
	l.awaitAddressAt("d1")
}

func TestClusterThatCanElectNobodyIsNotHealthy(t *testing.T) {
	l := newCloudLab(t, majorityOfThree)
	d1 := l.nodes[0]
	d1.start()
	d1.await(hasProblem("clients_unassigned"), hasElected(""))
}

func TestDrainWithoutTrafficFailsWhileTheDirectorStaysElected(t *testing.T) {
	l := newRoutedLab(t, 2, `prefer = ["d1", "d2"]`)
	d1, d2 := l.nodes[0], l.nodes[1]
	l.startReady()
	d1.await(hasElected("d1"))
	d2.checkOutput("drain", 0, "")
	d1.checkOutput("drain", 1, "still elected.*no other director is ready")
	d2.checkOutput("undrain", 0, "")
	d2.await(hasElected("d2"))
	d1.checkOutput("drain", 0, "")
}
