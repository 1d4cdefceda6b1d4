package checkd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"saru/test/lib/need"
	"saru/test/lib/testnet"
)

// checkd starts with an empty table, as after a reboot.
func TestRefusedCheckProgramCostsNoServer(t *testing.T) {
	need.Root(t)
	d := newDirector(t)
	script := filepath.Join(t.TempDir(), "check")
	d.must(os.WriteFile(script, []byte("#!/bin/sh\n: >\"$0.ran\"\ntest \"$1\" = 127.0.0.1\n"), 0o755))
	d.must(os.Chown(script, 4242, 0))
	d.configure("check.own = { program = { run = '" + script + "' }, interval = '100ms', timeout = '1m' }\n" +
		strings.Replace(webService(1, "127.0.0.1-2"), "'web'", "'own'", 1))
	expectLastingTable := func(table string) {
		t.Helper()
		before := d.status().Counters.ChecksInconclusive
		testnet.Await(t, "more runs", func() bool { return d.status().Counters.ChecksInconclusive > before+15 })
		d.expectTable(table)
	}
	d.must(d.start())
	expectLastingTable("1: 1=1 2=1")
	d.run("health", 1, "cannot run", "4242", "chown")
	if _, err := os.Stat(script + ".ran"); err == nil {
		t.Fatal("root ran another user's script")
	}

	d.must(os.Chown(script, 0, 0))
	d.awaitTable("1: 1=1 2=0")

	// A refusal brings no server back either, not even at a restart.
	d.must(os.Chown(script, 4242, 0))
	expectLastingTable("1: 1=1 2=0")
	d.stop()
	d.must(d.start())
	expectLastingTable("1: 1=1 2=0")
}
