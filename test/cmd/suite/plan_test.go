package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestPlanFollowsDeclarations(t *testing.T) {
	packages := mustLoadPackages(t, "./testdata/declared")
	for _, tc := range []struct{ target, only, want string }{
		{targetCheck, "", "native[Unit]"},
		{targetTest, "", "6.1/cluster[Override]alone 6.1/icount[Fixture] 6.1/own[Own1] 6.1/own[Own2] native[Unit Root Kernel]"},
		{targetKernels, "", "5.10/icount[Core] 6.1/cluster[Override]alone 6.1/icount[Fixture Core] 6.1/own[Own1] 6.1/own[Own2] 6.1/plain[Kernel] native[Long]"},
		{targetKernels, "^6.1.*Core", "6.1/icount[Core]"},
		{"bound", "", "6.1/cluster[Kernel] 6.1/icount[Elsewhere] native[Kernel]"},
		{"unknown", "", ""},
	} {
		s := selection{target: tc.target, kernels: []string{"6.1"}, coreKernels: []string{"5.10", "6.1"}, only: *regexp.MustCompile(tc.only)}
		var jobs []string
		for _, j := range s.plan(packages) {
			text := strings.ReplaceAll(fmt.Sprint(j.place, j.tests), "Test", "")
			if j.allCPUs {
				text += "alone"
			}
			jobs = append(jobs, text)
		}
		slices.Sort(jobs)
		if got := strings.Join(jobs, " "); got != tc.want {
			t.Errorf("%s, only %q:\n got %s\nwant %s", tc.target, tc.only, got, tc.want)
		}
	}
}

func TestUnreadableDeclarationIsRefused(t *testing.T) {
	_, err := loadPackages(t.Context(), "./testdata/variable")
	if err == nil || !strings.Contains(err.Error(), "variable_test.go:12:2: need.Guest") {
		t.Errorf("got %v, want an error with the declaration's position", err)
	}
}

// An end-to-end test that is planned natively only skips. That happens if the suite does not
// follow the test's calls to its fixture.
func TestEndToEndTestsNeedAGuest(t *testing.T) {
	for _, p := range mustLoadPackages(t, "saru/test/e2e") {
		for test, n := range p.needs {
			if !n.onlyGuest {
				t.Errorf("the suite finds no need of a guest in %s", test)
			}
		}
	}
}

func TestEveryTestHasAMakeTarget(t *testing.T) {
	included, _ := filepath.Glob("../../../mk/*.mk") // The pattern is well-formed.
	var makefile []byte
	for _, path := range append(included, "../../../Makefile") {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		makefile = append(makefile, text...)
	}
	for _, p := range mustLoadPackages(t, "saru/...") {
		for test, n := range p.needs {
			targets := []string{targetTest, targetKernels}
			for target := range n.targets {
				if !strings.Contains(string(makefile), "\n"+target+":") {
					t.Errorf("%s %s names the target %q, which the Makefile lacks", p.ImportPath, test, target)
				}
				targets = append(targets, target)
			}
			if !slices.ContainsFunc(targets, func(target string) bool {
				s := selection{target: target, kernels: []string{"6.1"}}
				return len(s.places(n)) > 0
			}) {
				t.Errorf("no target runs %s %s", p.ImportPath, test)
			}
		}
	}
}
