package main

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"

	"saru/test/need"
)

// The make targets that choose their tests by what these need. Any other target
// runs the tests that name it.
const (
	targetCheck   = "check"
	targetTest    = "test"
	targetLong    = "test-long"
	targetKernels = "test-kernels"
	// targetBench is also the prefix of all targets that measure.
	targetBench = "bench"
)

// quickKernel is the kernel of the guests of "make test".
const quickKernel = "6.1"

// A selection determines which tests run, and on which kernels.
type selection struct {
	target string
	// kernels get all tests.
	kernels []string
	// coreKernels get only the tests that declare need.EveryKernel or need.OurModule.
	coreKernels []string
	// moduleKernels are the series for which the project's module can be built.
	moduleKernels []string
	only          regexp.Regexp
}

// isShort reports whether the target runs the short forms of its tests.
func (s *selection) isShort() bool { return s.target == targetCheck || s.target == targetTest }

func isMeasuring(target string) bool { return strings.HasPrefix(target, targetBench) }

// places returns where the target runs a test.
func (s *selection) places(n needs) []place {
	if added, isNamed := n.targets[s.target]; isNamed {
		return s.namedPlaces(n, added)
	}
	if n.measurement {
		return nil
	}
	switch s.target {
	case targetCheck:
		if n.root || n.slow {
			return nil
		}
		return quickPlaces(n)
	case targetTest:
		return quickPlaces(n)
	case targetLong:
		return s.longPlaces(n)
	case targetKernels:
		return s.guestPlaces(n, n.kind)
	}
	return nil
}

// quickPlaces returns where "make test" runs a test.
func quickPlaces(n needs) []place {
	switch {
	case n.long:
		return nil
	case n.onlyGuest:
		return []place{{kernel: quickKernel, kind: n.kind}}
	}
	return []place{native}
}

// longPlaces returns every place of a test, except those in which "make test" runs all of it.
func (s *selection) longPlaces(n needs) []place {
	kinds := []need.Kind{n.kind}
	for _, target := range slices.Sorted(maps.Keys(n.targets)) {
		if added := n.targets[target]; !isMeasuring(target) && !slices.Contains(kinds, added) {
			kinds = append(kinds, added)
		}
	}
	places := hostPlaces(n)
	for _, kind := range kinds {
		places = append(places, s.guestPlaces(n, kind)...)
	}
	if n.longForm {
		return places
	}
	return slices.DeleteFunc(places, func(p place) bool { return slices.Contains(quickPlaces(n), p) })
}

// namedPlaces returns where a target runs a test that names it. added is the kind of guest
// that the test named with the target, if any.
func (s *selection) namedPlaces(n needs, added need.Kind) []place {
	if n.onlyGuest {
		return s.guestPlaces(n, cmp.Or(added, n.kind))
	}
	places := hostPlaces(n)
	if isMeasuring(s.target) {
		// Figures are compared with earlier ones, so they come from one release of Debian.
		places = places[:1]
	}
	return append(places, s.guestPlaces(n, added)...)
}

// hostPlaces returns a test's places outside of the lab's guests.
func hostPlaces(n needs) []place {
	switch {
	case n.withoutBTF:
		return []place{{debian: debian12, withoutBTF: true}}
	case n.onlyGuest:
		return nil
	case len(n.packages) > 0:
		return []place{{debian: debian12}, {debian: debian13}}
	}
	return []place{native}
}

// guestPlaces returns a test's guests of one kind, which is empty for none.
func (s *selection) guestPlaces(n needs, kind need.Kind) (places []place) {
	if kind == "" || n.onlyNative || n.withoutBTF {
		return nil
	}
	kernels := s.kernels
	if n.everyKernel || n.ourModule {
		kernels = slices.Concat(kernels, s.coreKernels)
	}
	for _, kernel := range kernels {
		if n.ourModule && !slices.Contains(s.moduleKernels, seriesOf(kernel)) {
			continue
		}
		p := place{kernel: kernel, kind: kind}
		if len(n.packages) > 0 {
			p.debian = chooseDebian(kernel)
		}
		if !slices.Contains(places, p) {
			places = append(places, p)
		}
	}
	return places
}

// countOtherTests counts the tests that "make check" or "make test" leaves out, by the first
// target that runs them.
func (s *selection) countOtherTests(packages []*testPackage) map[string]int {
	counts := map[string]int{}
	if !s.isShort() {
		return counts
	}
	for _, p := range packages {
		for _, n := range p.needs {
			switch {
			case len(s.places(n)) > 0:
			case n.measurement:
				counts[targetBench]++
			case n.long:
				counts[targetLong]++
			default:
				counts[targetTest]++
			}
		}
	}
	return counts
}
