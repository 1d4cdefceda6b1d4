package firsthour

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"testing"

	"saru/test/need"
)

func TestTryServesThroughPowerCutAndCleansUp(t *testing.T) {
	need.OnlyTarget(t, "test-guides", need.CountedClock)
	limitClockLeaps(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
	defer cancel()
	tmp := t.TempDir()
	cmd := exec.CommandContext(ctx, requirePrepared(t, "test-guides", "bin/try"), "-bin", repoPath(t, "bin"))
	cmd.Env = append(cmd.Environ(), "TMPDIR="+tmp)
	keyboard, err := cmd.StdinPipe()
	must(t, err)
	out, err := cmd.StdoutPipe()
	must(t, err)
	cmd.Stderr = cmd.Stdout
	must(t, cmd.Start())
	screen := bufio.NewScanner(out)
	for _, turn := range []struct{ see, key string }{
		{`Now kill one`, "2"},
		{`d1 +\d+ #+ *d2  0 \(off\) +d3 +\d+ #.* failed  0`, "s"},
		{`2 of 3 directors serve`, "2"},
		{`d2 +\d+ #.* r1 +[1-9].* r2 +[1-9].* failed  0`, "q"},
	} {
		for want := regexp.MustCompile(turn.see); !want.Match(screen.Bytes()); t.Log(screen.Text()) {
			if !screen.Scan() {
				t.Fatalf("no line matches %s: %v", want, cmd.Wait())
			}
		}
		fmt.Fprintln(keyboard, turn.key)
	}
	must(t, cmd.Wait())
	if left, _ := os.ReadDir(tmp); len(left) > 0 {
		t.Errorf("it left %v", left)
	}
}
