package guest

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// RunTests builds the tests of a package of this module, runs them in a guest with
// the arguments given ("-test.run=TestX", "-test.short") and reports each of
// its tests as a subtest of t, skipped ones with their reason. The tests run in
// their package's folder, as under go test. It fails when the guest does, and
// when no test ran at all.
//
// The output goes to t's log after a failure or with -v. It is also written to c.Stdout as it
// arrives, if that is set.
func RunTests(t *testing.T, c Config, pkg string, args ...string) {
	t.Helper()
	ctx := t.Context()
	binary := filepath.Join(t.TempDir(), "guest.test")
	dir, err := buildTest(ctx, pkg, binary)
	if err != nil {
		t.Fatal(err)
	}
	if c.Dir == "" {
		c.Dir = dir
	}
	var output bytes.Buffer
	c.Stdout = tee(&output, c.Stdout)
	c.Stderr = tee(&output, c.Stderr)
	code, err := Run(ctx, c, append([]string{binary, "-test.v"}, args...)...)
	if err != nil {
		t.Fatalf("%v\n%s", err, output.String())
	}
	results := parseResults(output.String())
	for _, r := range results {
		t.Run(r.name, r.report)
	}
	switch {
	case code != 0 && !t.Failed():
		t.Errorf("%s in the guest: exit status %d\n%s", pkg, code, output.String())
	case len(results) == 0:
		t.Errorf("%s in the guest: no test ran with %q\n%s", pkg, args, output.String())
	}
}

// tee returns a writer that copies to buf and to live, which may be nil. All writes come from
// one goroutine.
func tee(buf *bytes.Buffer, live io.Writer) io.Writer {
	if live == nil {
		return buf
	}
	return io.MultiWriter(buf, live)
}

// buildTest compiles a package's tests, statically, and returns its folder.
func buildTest(ctx context.Context, pkg, binary string) (dir string, err error) {
	cmd := exec.CommandContext(ctx, "go", "test", "-c", "-o", binary, pkg)
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build the tests of %s: %w: %s", pkg, err, out)
	}
	if _, err := os.Stat(binary); err != nil {
		return "", fmt.Errorf("package %s has no tests", pkg)
	}
	out, err := exec.CommandContext(ctx, "go", "list", "-f", "{{.Dir}}", pkg).Output()
	if err != nil {
		return "", fmt.Errorf("folder of %s: %w", pkg, err)
	}
	return strings.TrimSpace(string(out)), nil
}

// A testResult is the outcome of one top-level test in the guest.
type testResult struct {
	name string
	// status is PASS, FAIL or SKIP.
	status string
	// output is what was printed between the test's start and its end.
	output string
}

var (
	startLine  = regexp.MustCompile(`^=== RUN +([^/\s]+)$`)
	resultLine = regexp.MustCompile(`^--- (PASS|FAIL|SKIP): ([^/\s]+) \(`)
)

// parseResults reads what go test -v prints. A test that started and never
// ended, because the program died in it, has failed.
func parseResults(output string) []testResult {
	var results []testResult
	open := -1
	for line := range strings.Lines(output) {
		trimmed := strings.TrimRight(line, "\r\n")
		if m := startLine.FindStringSubmatch(trimmed); m != nil {
			open = len(results)
			results = append(results, testResult{name: m[1], status: "FAIL"})
		}
		if m := resultLine.FindStringSubmatch(trimmed); m != nil {
			for i := range results {
				if results[i].name == m[2] {
					results[i].status, open = m[1], i
				}
			}
		}
		if open >= 0 {
			results[open].output += line
		}
	}
	return results
}

func (r testResult) report(t *testing.T) {
	switch r.status {
	case "SKIP":
		t.Skip("in the guest:\n" + r.output)
	case "FAIL":
		t.Error("in the guest:\n" + r.output)
	default:
		t.Log("in the guest:\n" + r.output)
	}
}

// KernelsToTest returns the kernel series in SARU_LAB_KERNELS, which are separated by commas.
// The default is 6.1.
func KernelsToTest() []string {
	if list := os.Getenv("SARU_LAB_KERNELS"); list != "" {
		return strings.Split(list, ",")
	}
	return []string{"6.1"}
}
