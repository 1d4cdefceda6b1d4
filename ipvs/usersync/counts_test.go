package usersync_test

import (
	"os"
	"strings"
	"testing"

	"saru/conntable"
	"saru/ipvs/usersync"
)

// A real server's ActiveConn and InActConn follow a mirrored connection. Kernels before
// 6.1.187 and 6.12.105 keep a counter for each.
func TestCountsOfARealServer(t *testing.T) {
	if !inside(t) {
		return
	}
	newSite(t)
	cl, err := usersync.Dial()
	must(t, err)
	defer cl.Close()
	open, closing := bulk(1)[0], bulk(1)[0]
	closing.State, closing.Flags = tcpFinWait, closing.Flags|conntable.FlagInactive
	for i, c := range []usersync.Change{open, closing, open} {
		res, err := cl.Create(nil, []usersync.Change{c})
		results(t, res, err, func(r usersync.Result) bool { return r.Err() == nil })
		table, err := os.ReadFile("/proc/thread-self/net/ip_vs")
		must(t, err)
		want := []string{":1F90 Masq 1 1 0", ":1F90 Masq 1 0 1"}[i%2] // weight, active, inactive
		if !strings.Contains(strings.Join(strings.Fields(string(table)), " "), want) {
			t.Errorf("step %d: no %q in\n%s", i, want, table)
		}
	}
}
