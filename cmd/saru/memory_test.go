package main

import (
	"fmt"
	"os"
	"regexp"
	"testing"
)

// Code that first runs when a peer dies must not have to wait for a disk.
func TestProgramIsInMemory(t *testing.T) {
	l := newLab(t, 1, "")
	l.start()
	exe, err := os.Executable()
	l.must(err)
	smaps, err := os.ReadFile(fmt.Sprintf("/proc/%d/smaps", l.nodes[0].cmd.Process.Pid))
	l.must(err)
	mapping := regexp.MustCompile(`(?s)` + regexp.QuoteMeta(exe) + `\nSize: +(\d+).*?\nRss: +(\d+)`)
	all := mapping.FindAllStringSubmatch(string(smaps), -1)
	if len(all) == 0 {
		t.Fatalf("no mapping of %s", exe)
	}
	for _, m := range all {
		if size, resident := m[1], m[2]; size != resident {
			t.Errorf("%s of %s kB are in memory", resident, size)
		}
	}
}
