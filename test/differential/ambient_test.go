package differential

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"testing"

	"saru/test/ambient"
	"saru/test/lab"
	"saru/test/need"
	"saru/test/stall"
)

var (
	ambientModes = []string{"single", "auto"}

	ambientFirst    = flag.Uint64("ambient.first", 1, "the first seed of the events around a healthy pair")
	ambientEvents   = flag.Int("ambient.events", len(ambientModes)*len(ambient.ListAllKinds()), "the number of those events")
	ambientKinds    = flag.String("ambient.kinds", "all", "take only the seeds of the kinds that begin with these words, separated by commas")
	ambientList     = flag.String("ambient.list", "", "seeds separated by commas, in place of -ambient.first, -ambient.events and -ambient.kinds")
	ambientParallel = flag.Int("ambient.parallel", 12, "the number of those events that run side by side")
	ambientBin      = flag.String("ambient.bin", "", "the absolute path of a folder with another saru for those events")
)

// An ambientCase is an event around a healthy pair, and the mode that saru meets it in.
type ambientCase struct {
	seed  uint64
	mode  string
	event ambient.Event
}

func (c ambientCase) String() string {
	return fmt.Sprintf("seed %d, mode %s: %v", c.seed, c.mode, c.event)
}

// chooseAmbientCase derives everything from the seed. Seeds take the modes and the kinds in turn.
func chooseAmbientCase(seed uint64) ambientCase {
	kinds := ambient.ListAllKinds()
	modes := uint64(len(ambientModes))
	kind := kinds[(seed-1)/modes%uint64(len(kinds))]
	return ambientCase{seed, ambientModes[(seed-1)%modes], ambient.Draw(rand.New(rand.NewPCG(seed, 0)), kind)}
}

func listAmbientCases(t *testing.T) (cases []ambientCase) {
	for _, seed := range parseSeeds(t, *ambientList) {
		cases = append(cases, chooseAmbientCase(seed))
	}
	if len(cases) > 0 {
		return cases
	}
	kinds, err := ambient.ParseKinds(*ambientKinds, ambient.ListAllKinds())
	must(t, err)
	for seed := *ambientFirst; len(cases) < *ambientEvents; seed++ {
		if c := chooseAmbientCase(seed); slices.Contains(kinds, c.event.Kind) {
			cases = append(cases, c)
		}
	}
	return cases
}

// TestHealthyPairDoesNothing does not declare need.RealTime, because it repeats single events itself.
func TestHealthyPairDoesNothing(t *testing.T) {
	need.Long(t)
	need.Target(t, "test-ambient")
	need.Programs(t, "nft")
	need.KernelOptions(t, "NF_TABLES_ARP", "NF_TABLES_BRIDGE", "NFT_LIMIT", "NFT_CT")
	program := findSaru(t)
	if *ambientBin != "" {
		program = filepath.Join(*ambientBin, "saru")
	}
	raisePriority(t)
	stalls := watchStalls(t)
	cases := listAmbientCases(t)
	results := make([]ambientResult, len(cases))
	runSideBySide(len(cases), *ambientParallel, func(i int) { results[i] = compareAmbient(t, program, cases[i], stalls) })
	t.Log("\n" + formatAmbientResults(results))
}

// compareAmbient measures a case, and again if saru was worse while the machine stalled. The last
// attempt counts in any case.
func compareAmbient(t *testing.T, program string, c ambientCase, stalls *stall.Monitor) ambientResult {
	r := ambientResult{ambientCase: c}
	for attempt, isSpoiled := 1, true; isSpoiled; attempt++ {
		isSpoiled = false
		t.Run(fmt.Sprint("seed", c.seed), func(t *testing.T) {
			m := measureAmbient(t, program, c, stalls)
			problems := m.judge(c)
			if m.stall > 0 && len(problems) > 0 {
				isSpoiled = attempt < maxAttempts
				r.stalls = append(r.stalls, stalledAttempt{m.stall, problems, isSpoiled})
			}
			if isSpoiled {
				return
			}
			r.measurement = &m
			if len(problems) > 0 || *ambientList != "" {
				t.Logf("%v\nkeepalived:%v\nsaru:%v", c, m.keepalived, m.saru)
			}
			for _, problem := range problems {
				t.Error(problem)
			}
		})
	}
	return r
}

// newAmbientSites returns a usual pair of keepalived, and a pair that 'saru init' makes for the
// same address. A second LAN is saru's own network.
func newAmbientSites(t *testing.T, program string, c ambientCase) [2]*site {
	topology := withRouter
	first, second := "10.9.0.2", "10.9.0.3"
	if c.event.Kind.Traits().NeedsSecondLAN {
		topology.Networks = []lab.Network{secondLAN}
		first, second = "10.9.1.2", "10.9.1.3"
	}
	flags := []string{"--address", fmt.Sprint(vip, ":", answerPort), "--target", "local", "--mode", c.mode, "--peers", second}
	if c.mode == "single" {
		flags = append(flags, "--prefer", first)
	}
	sc := pair(block("global_defs", "router_id director"), preferD1, "advert_int 1")
	sc.atBoot = addRoute
	return newSites(t, topology, &sc, &saru{program: program, initFlags: flags})
}
