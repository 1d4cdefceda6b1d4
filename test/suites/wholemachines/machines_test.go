package wholemachines

import (
	"flag"
	"slices"
	"strings"
	"testing"

	"saru/test/lib/labtest"
	"saru/test/lib/machinelab"
	"saru/test/lib/need"
	"saru/test/lib/released"
)

var kinds = flag.String("machines.kinds", "", "the events to run, separated by commas; the default is all")

// clock is that of both directors.
var clock = machinelab.Clock(5)

func init() {
	flag.IntVar((*int)(&clock), "machines.slow", int(clock), "how many real seconds a second of the directors' clocks takes")
}

// An event happens to a healthy pair under load.
type event struct {
	name string
	run  func(*testing.T, *pair)
	// prepare, unless it is nil, changes the pair before the load begins.
	prepare func(*testing.T, *pair)
	// card is that of d2 when the event begins. d1 always has vmxnet3.
	card machinelab.Card
	// allowedNewLosses is 1 if a director vanishes, since it may not yet have mirrored the
	// connection that a client has just opened.
	allowedNewLosses int
}

// events share one pair, to save boots. The power cut changes d2's card, and only the last
// event changes the files of "saru init".
var events = []event{
	{name: "pause", run: pauseEachDirector, card: machinelab.Virtio},
	{name: "snapshot", run: restoreSnapshot, card: machinelab.Virtio, allowedNewLosses: 1},
	{name: "reload", run: reloadEachDaemon, card: machinelab.Virtio},
	{name: "reboot", run: rebootDirector, card: machinelab.Virtio},
	{name: "power-cut", run: cutPowerAndChangeCard, card: machinelab.Virtio, allowedNewLosses: 1},
	{name: "cable", run: pullEachCable, card: machinelab.E1000e, allowedNewLosses: 1},
	{name: "late-address", run: bootWithLateAddress, card: machinelab.E1000e},
	{name: "forward", run: forwardThroughEachDirector, card: machinelab.E1000e},
	{name: "spread", prepare: changeToSpread, run: cutPowerOfVirtualIP, card: machinelab.E1000e, allowedNewLosses: 1},
}

// upgradeEvent needs a pair of its own.
const upgradeEvent = "upgrade"

func TestWholeMachinesKeepTheirConnections(t *testing.T) {
	need.Long(t)
	need.Root(t)
	need.Alone(t)
	need.Prepared(t, "files-for-machines")
	need.Target(t, "test-machines")
	current := machinelab.FindPackage(t, labtest.RepoPath(t, "out/test-machines"))
	names := selectEventNames(t)
	selected := slices.DeleteFunc(slices.Clone(events), func(e event) bool { return !slices.Contains(names, e.name) })
	if len(selected) > 0 {
		t.Run("pair", func(t *testing.T) {
			p := startPair(t, machinelab.VMXNet3, selected[0].card, current)
			for _, e := range selected {
				p.runEvent(t, e)
			}
		})
	}
	if slices.Contains(names, upgradeEvent) {
		t.Run(upgradeEvent, func(t *testing.T) { testUpgrade(t, released.Newest, current) })
	}
}

func selectEventNames(t *testing.T) []string {
	all := []string{upgradeEvent}
	for _, e := range events {
		all = append(all, e.name)
	}
	if *kinds == "" {
		return all
	}
	names := strings.Split(*kinds, ",")
	for _, name := range names {
		if !slices.Contains(all, name) {
			t.Fatalf("there is no event %q; choose from %q", name, all)
		}
	}
	return names
}

// runEvent runs an event as a subtest. It ends t if the pair has not recovered from an earlier one.
func (p *pair) runEvent(t *testing.T, e event) {
	if p.d2.Card != e.card {
		cutPowerAndChangeCard(t, p)
	}
	if e.prepare != nil {
		e.prepare(t, p)
	}
	p.awaitHealthy(t)
	p.Subtest(e.name, func(t *testing.T) {
		defer p.saveLogs(t)
		p.runUnderLoad(t, e.allowedNewLosses, func() { e.run(t, p) })
	})
}
