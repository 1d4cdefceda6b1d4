package chaos

import (
	"crypto/sha256"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"saru/test/lib/ambient"
)

const testedSeeds = 200

func forEachPlan(f func(Plan)) {
	for _, variant := range []Variant{Native, Guest} {
		for seed := range uint64(testedSeeds) {
			f(NewPlan(variant, seed))
			f(NewPlan(variant, FirstRoutedSeed+seed))
			f(NewPlan(variant, FirstSpreadSeed+seed))
		}
	}
}

func TestPlanDependsOnlyOnItsSeed(t *testing.T) {
	forEachPlan(func(p Plan) {
		if again := NewPlan(p.Config.Variant, p.Seed); !reflect.DeepEqual(p, again) {
			t.Fatalf("two plans of one seed differ:\n%v%v", p, again)
		}
	})
}

// Documents and reports name seeds by their numbers, so new choices must leave the old ones alone.
func TestSeedsOnLANKeepTheirSteps(t *testing.T) {
	digest := sha256.New()
	forEachPlan(func(p Plan) {
		if p.Seed < FirstRoutedSeed {
			fmt.Fprintln(digest, p.Config, p.Steps)
		}
	})
	if got, want := fmt.Sprintf("%.8x", digest.Sum(nil)), "013746c590748c9a"; got != want {
		t.Errorf("the plans have the digest %s, want %s; make new choices last, or give them seeds of their own", got, want)
	}
}

func TestPlansCoverEveryKindOfStepAndSite(t *testing.T) {
	seen := map[string]bool{}
	forEachPlan(func(p Plan) {
		seen[p.Config.Mode+" "+p.Config.Forwarding] = true
		if p.Config.IsPair {
			seen["pair "+p.Config.Mode] = true
		}
		if p.Config.IsConverted {
			seen["converted "+p.Config.Forwarding] = true
		}
		for _, s := range p.Steps {
			seen[string(s.Kind)] = true
		}
	})
	want := []string{"flood nat", "single nat", "routed local", "routed tun", "routed gue", "converted local", "converted dr"}
	for _, mode := range []string{"flood", "forward", "single", "spread"} {
		want = append(want, mode+" local", mode+" dr", mode+" tun", "pair "+mode)
	}
	for _, info := range kindInfos {
		want = append(want, string(info.kind))
	}
	for _, kind := range ambient.ListKinds() {
		want = append(want, string(kind))
	}
	for _, name := range want {
		if !seen[name] {
			t.Errorf("no plan has %s", name)
		}
		delete(seen, name)
	}
	if len(seen) > 0 {
		t.Errorf("plans have sites that cannot work: %v", seen)
	}
}

func TestPlanRepairsEveryFaultAndLeavesOneSaruRunning(t *testing.T) {
	forEachPlan(func(p Plan) {
		var faults []Step
		touched := map[int]bool{}
		for _, s := range p.Steps {
			if info := s.Kind.info(); info.fits != nil && !info.fits(p.Config) {
				t.Fatalf("the site cannot have %s:\n%v", s.Kind, p)
			}
			for _, role := range s.roles() {
				if role >= p.Config.countDirectors() {
					t.Fatalf("the site lacks the director of %s:\n%v", s.Kind, p)
				}
				if !p.Config.IsPair || s.endsSaru() || s.harmsLink() {
					touched[role] = true
				}
			}
			i := slices.IndexFunc(faults, func(f Step) bool { return f.Kind == s.Kind && f.Target == s.Target })
			switch {
			case s.IsRepair != (i >= 0), len(touched) == p.Config.countDirectors():
				t.Fatalf("%s does not fit the steps before it:\n%v", s.Kind, p)
			case s.IsRepair:
				faults = slices.Delete(faults, i, i+1)
			case s.Kind.info().hasRepair:
				faults = append(faults, s)
			}
			if len(faults) == 0 {
				clear(touched)
			}
		}
		if len(faults) > 0 || len(p.Steps) < minSteps || len(p.Steps) > minSteps+16 {
			t.Fatalf("the plan ends with a fault, or has a wrong length:\n%v", p)
		}
	})
}

// The model must never ask for the impossible, and must excuse nothing without a reason.
func TestExpectationsAreConsistent(t *testing.T) {
	forEachPlan(func(p Plan) {
		all := expectations(p)
		hasReasonForLoss := false
		for i, e := range all {
			s := p.Steps[i]
			hasReasonForLoss = hasReasonForLoss || s.Kind.info().target == onServer || s.Kind == allServersDead || s.endsSyncd() ||
				s.Kind == powerCut || s.Kind == flushIPVS || s.harmsLink() || p.Config.Variant == Native && s.movesClients() ||
				p.Config.Variant == Native && isRouted(p.Config) && s.movesRoutedClients()
			hasReasonForLoss = hasReasonForLoss || s.isAmbient() && !e.movesNothing || s.Ambient.Kind == ambient.FirewallsReload
			failsSparedOwner := s.Kind.info().target == onServer || s.Ambient.Kind == ambient.FirewallsReload
			isOver := e.recoveryLimit > 0
			for rule, isBroken := range map[string]bool{
				"a cluster without a fault serves and is healthy": isOver && (!e.canServe || e.mustWarn || e.isIsolated != [numDirectors]bool{}),
				"the last step ends its episode":                  i == len(all)-1 && !isOver,
				"a quiet step follows a healthy cluster":          e.isQuiet && (!isOver || i > 0 && all[i-1].recoveryLimit == 0),
				"a step of the kind quiet is quiet":               s.Kind == quiet && !e.isQuiet,
				"some director knows the cluster":                 !slices.Contains(e.isIsolated[:p.Config.countDirectors()], false),
				"a director that is gone rules out health 0":      s.endsSaru() && s.Kind.info().hasRepair && !s.IsRepair && s.Kind != bootWithNoServer && !e.mustWarn,
				"a spared owner serves without a gap":             e.sparesOwner && e.canServe && !failsSparedOwner && (e.handovers > 0 || !e.outage.isNone()),
				"no connection may be lost without a reason":      !hasReasonForLoss && !reflect.DeepEqual(e.mayLose, lossAllowance{}),
				"with IPVS only dead servers end all connections": p.Config.Variant == Guest && e.mayLose.all && !slices.ContainsFunc(p.Steps[:i+1], func(s Step) bool { return s.Kind == allServersDead }),
			} {
				if isBroken {
					t.Fatalf("step %d breaks the rule that %s:\n%v", i+1, rule, p)
				}
			}
			hasReasonForLoss = hasReasonForLoss && !isOver
		}
	})
}
