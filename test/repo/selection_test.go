package repo

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"saru/test/lib/need"
)

// makeOutput returns the output of make, without the variables of a make that runs this test.
func makeOutput(t *testing.T, args ...string) string {
	t.Helper()
	need.Programs(t, "make")
	cmd := exec.CommandContext(t.Context(), "make", append([]string{"--no-print-directory"}, args...)...)
	cmd.Dir = root
	cmd.Env = slices.DeleteFunc(os.Environ(), regexp.MustCompile(`^(MAKE\w*|MFLAGS|TESTS|ONLY|SHARD|\w*KERNELS?)=`).MatchString)
	var messages strings.Builder
	cmd.Stderr = &messages
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v\n%s", cmd, err, &messages)
	}
	return string(out)
}

// listPlannedTests returns "package TestName" for each test that a target's own recipe selects.
func listPlannedTests(t *testing.T, target string) (all []string) {
	t.Helper()
	args := []string{"--old-file=suite", target, "PLAN=1"}
	// Any other recipe would ignore PLAN, and run its tests.
	if recipe := makeOutput(t, append(args, "--dry-run")...); !strings.Contains(recipe, " exec bin/suite ") {
		t.Fatalf("tests name the target %s, which does not run the suite:\n%s", target, recipe)
	}
	for line := range strings.Lines(makeOutput(t, args...)) {
		_, test, _ := strings.Cut(strings.TrimSpace(line), " ")
		all = append(all, test)
	}
	return all
}

// forEachCall calls f with the name and the arguments of every call x.name(...) outside of testdata.
func forEachCall(t *testing.T, f func(file, x, name string, args []ast.Expr)) {
	forEachGoFile(t, func(file string) {
		if strings.Contains(file, "/testdata/") {
			return
		}
		for node := range ast.Preorder(parse(t, file, parser.SkipObjectResolution)) {
			call, ok := node.(*ast.CallExpr)
			if !ok {
				continue
			}
			if selector, ok := call.Fun.(*ast.SelectorExpr); ok {
				f(file, types.ExprString(selector.X), selector.Sel.Name, call.Args)
			}
		}
	})
}

// listNamedTargets returns the make targets that tests name in calls of a function of package need.
func listNamedTargets(t *testing.T, function string) (targets []string) {
	forEachCall(t, func(_, x, name string, args []ast.Expr) {
		if x == "need" && name == function {
			targets = append(targets, strings.Trim(types.ExprString(args[1]), `"`))
		}
	})
	slices.Sort(targets)
	return slices.Compact(targets)
}

var testFunction = regexp.MustCompile(`(?m)^func ((?:Test|Fuzz)\w*)\(\w+ \*testing\.[TF]\)`)

// The tests are found here without the suite's help, so those behind a build tag count too.
func TestEveryTestIsInThePlanOfATarget(t *testing.T) {
	need.Slow(t)
	makeOutput(t, "suite")
	planned := map[string]bool{}
	for _, target := range append(listNamedTargets(t, "Measurement"), "test", "test-rest", "test-release", "test-long") {
		for _, test := range listPlannedTests(t, target) {
			planned[test] = true
		}
	}
	forEachGoFile(t, func(file string) {
		if !strings.HasSuffix(file, "_test.go") || strings.Contains(file, "/testdata/") {
			return
		}
		for _, m := range testFunction.FindAllStringSubmatch(readFile(t, file), -1) {
			test := m[1]
			if test == "TestMixedVersions" {
				// This test compiles and runs it, beside the code of the newest release.
				test = "TestClusterWorksWithReleasedNodes"
			}
			if !planned["saru/"+path.Dir(file)+" "+test] {
				t.Errorf("%s: no target runs %s", file, m[1])
			}
		}
	})
}

func TestNamedTargetsSelectTheirTests(t *testing.T) {
	need.Long(t)
	makeOutput(t, "suite")
	for _, target := range listNamedTargets(t, "Target") {
		if len(listPlannedTests(t, target)) == 0 {
			t.Errorf("make %s selects no test", target)
		}
	}
}

// listTargetsForPeople returns the targets that "make help" and "make bench-list" show.
func listTargetsForPeople(t *testing.T) map[string]bool {
	listed := map[string]bool{}
	text := strings.ReplaceAll(makeOutput(t, "help", "bench-list"), "make bench NAME=", "make bench-")
	for _, m := range regexp.MustCompile(`(?m)^  make (\S+)`).FindAllStringSubmatch(text, -1) {
		listed[m[1]] = true
	}
	return listed
}

// A target that no rule, recipe or test makes can only be meant for people.
func TestHelpListsEveryTargetThatNothingElseMakes(t *testing.T) {
	var rules, uses string
	for _, file := range listPages(t, "Makefile", "mk/*.mk") {
		rules += regexp.MustCompile(`#.*`).ReplaceAllString(readFile(t, strings.TrimPrefix(file, root)), "")
	}
	for _, m := range regexp.MustCompile(`(?m)^[a-z][^:=\n]*:(.*)|\$\(MAKE\)(.*)`).FindAllStringSubmatch(rules, -1) {
		uses += m[1] + " " + m[2] + " "
	}
	// The suite makes the last two before it boots a guest.
	made := slices.Concat(strings.Fields(uses), listNamedTargets(t, "Prepared"), []string{"lab-files", "quick-lab-files"})
	listed := listTargetsForPeople(t)
	phony := regexp.MustCompile(`(?m)^\.PHONY:(.*)`).FindStringSubmatch(makeOutput(t, "--dry-run", "--print-data-base", "help"))
	for target := range strings.FieldsSeq(phony[1]) {
		if !listed[target] && !slices.Contains(made, target) {
			t.Errorf("make help lacks %s; describe it behind ##", target)
		}
	}
}

func TestHelpListsEveryTargetThatTheDocsName(t *testing.T) {
	listed := listTargetsForPeople(t)
	command := regexp.MustCompile("(?m)(?:`|^)(?:sudo )?make ([a-z][a-z0-9-]*)")
	for _, page := range listPages(t, "README.md", "CONTRIBUTING.md", "docs/*.md", "docs/internals/*.md", ".ci/run") {
		for _, m := range command.FindAllStringSubmatch(readFile(t, strings.TrimPrefix(page, root)), -1) {
			if !listed[m[1]] {
				t.Errorf("%s names make %s, which make help does not list", page, m[1])
			}
		}
	}
}

func TestRecipesNameNoTests(t *testing.T) {
	for _, file := range []string{"mk/tests.mk", "mk/bench.mk", "kmod/Makefile"} {
		for _, line := range regexp.MustCompile(`(?m)^\t.*-run.*Test.*`).FindAllString(readFile(t, file), -1) {
			// The simulations run tests that have a target already, with more seeds.
			if !strings.Contains(line, "$(SEEDS)") {
				t.Errorf("%s selects tests by name; declare need.Target in them:\n%s", file, line)
			}
		}
	}
}

// Package need knows nothing of the product, so no error of the product can skip a test.
func TestOnlyPackageNeedSkips(t *testing.T) {
	forEachCall(t, func(file, x, name string, _ []ast.Expr) {
		if strings.HasPrefix(file, "test/lib/need/") {
			return
		}
		if slices.Contains([]string{"Skip", "Skipf", "SkipNow"}, name) || x+"."+name == "testing.Short" {
			t.Errorf("%s calls %s.%s; declare what the test needs, see go doc ./test/lib/need", file, x, name)
		}
	})
	forEachGoFile(t, func(file string) {
		if !strings.HasPrefix(file, "test/lib/need/") {
			return
		}
		for _, imported := range parse(t, file, parser.ImportsOnly).Imports {
			if strings.HasPrefix(imported.Path.Value, `"saru/`) {
				t.Errorf("%s imports %s", file, imported.Path.Value)
			}
		}
	})
}

func TestNoPathOfATestLeavesTheRepository(t *testing.T) {
	forEachGoFile(t, func(file string) {
		if !strings.HasSuffix(file, "_test.go") {
			return
		}
		for node := range ast.Preorder(parse(t, file, parser.SkipObjectResolution)) {
			literal, ok := node.(*ast.BasicLit)
			if !ok || literal.Kind != token.STRING {
				continue
			}
			text, _ := strconv.Unquote(literal.Value) // The parser has checked it.
			if strings.HasPrefix(text, "..") && !filepath.IsLocal(path.Join(path.Dir(file), text)) {
				t.Errorf("%s names %s, which is outside of the repository", file, text)
			}
		}
	})
}

func readFile(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, file))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
