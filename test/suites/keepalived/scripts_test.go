package keepalived

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"saru/test/lib/labtest"
)

// identifyProcess sets $process to the script's process ID and the clock tick of its fork.
const identifyProcess = `cd ` + siteDir + ` && process=$(cut -d" " -f1,22 /proc/$$/stat)`

// scripts are the programs that the cases' files name. The role scripts append lines for readInStartOrder.
// They record changes of role. Unlike keepalived, saru also runs the script for MASTER again after a split brain.
var scripts = map[string]string{
	"check":  `test ! -e ` + siteDir + `/broken`,
	"role":   `[ "$SARU_EVENT" != repeat ] || exit 0; ` + identifyProcess + ` && echo "$process: $(date +%s%N) $2" >>journal && echo "$process: $2" >>"ran.role.$1"`,
	"notify": identifyProcess + ` && echo "$process: $1 $3" >>"ran.notify.$2"`,
}

// A scriptLine is what one call of a role script has written.
type scriptLine struct {
	pid, startTick int64
	text           string
}

func compareStarts(a, b scriptLine) int {
	// Far fewer processes start within one tick, so such a gap means that the IDs have wrapped around.
	const wrapGap = 10_000
	gap := a.pid - b.pid
	if max(gap, -gap) > wrapGap {
		gap = -gap
	}
	return cmp.Or(cmp.Compare(a.startTick, b.startTick), cmp.Compare(gap, 0))
}

// readInStartOrder returns what scripts have written to a file, in the order in which the daemon
// started them. keepalived does not wait for a script, so a later one may write first.
func readInStartOrder(path string) ([]string, error) {
	content, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var lines []scriptLine
	for raw := range strings.Lines(string(content)) {
		process, text, _ := strings.Cut(raw, ":")
		line := scriptLine{text: strings.TrimSpace(text)}
		if _, err := fmt.Sscan(process, &line.pid, &line.startTick); err != nil {
			return nil, fmt.Errorf("%s: %q: %w", path, raw, err)
		}
		lines = append(lines, line)
	}
	slices.SortFunc(lines, compareStarts)
	var texts []string
	for _, line := range lines {
		texts = append(texts, line.text)
	}
	return texts, nil
}

// listRoles describes the last call of each role script, and on request all calls in order.
func listRoles(withAll bool) (facts []string, err error) {
	paths, err := filepath.Glob(siteDir + "/ran.*")
	for _, path := range paths {
		calls, err := readInStartOrder(path)
		if err != nil {
			return nil, err
		}
		if len(calls) == 0 {
			continue // The first script has only just created the file.
		}
		name := strings.ReplaceAll(filepath.Base(path), ".", " ")
		facts = append(facts, name+" "+calls[len(calls)-1])
		if withAll {
			facts = append(facts, fmt.Sprintf("%s in this order: %q", name, calls))
		}
	}
	return facts, err
}

func TestScriptsAreOrderedByTickAndThenByProcessID(t *testing.T) {
	path := filepath.Join(t.TempDir(), "calls")
	labtest.Must(t, os.WriteFile(path, []byte("302 10: fourth\n32767 10: second\n300 10: third\n400 9: first\n"), 0o600))
	got, err := readInStartOrder(path)
	labtest.Must(t, err)
	if want := []string{"first", "second", "third", "fourth"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
