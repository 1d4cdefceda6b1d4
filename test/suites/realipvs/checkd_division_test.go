package realipvs

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/saru/api"
	"saru/test/lib/lab"
	"saru/test/lib/need"
	"saru/test/lib/released"
)

// Under NAT saru divides answers by the ports of the real servers, which checkd deletes while
// they are not in use. No director may ask for another division.
func TestDivisionStaysWhileNATServersFailAndReturn(t *testing.T) {
	need.Long(t)
	agrees := func(st api.Status) error {
		if st.Share.DivisionBlockedReason != "" {
			return errors.New(st.Share.DivisionBlockedReason)
		}
		return nil
	}
	f := newIPVSCluster(t, lab.Topology{Name: "division", Directors: 2, RealServers: 3, Clients: 1},
		clusterOptions{manualStart: true, shareConfig: insideConfig, checkReady: agrees})
	m := &matrix{ipvsCluster: f, closeHealthPort: map[string]func(){}}
	config := f.writeFile("checkd.toml", fmt.Sprintf(`
check.open = { connect = {}, port = %d, fall = 1 }
[[service]]
listen = "10.9.0.100:80"
forward = "nat"
end_connections = true
persistent = "1m"
check = "open"
servers = ["10.9.0.21:8081", "10.9.0.22:8082"]
fallback = "10.9.0.23:8083"`, healthPort))
	d1, d2, current := f.lab.Directors[0], f.lab.Directors[1], f.checkd
	start := func(d *lab.Director, checkd string, isReady checkdCondition) {
		f.checkd = checkd
		f.startChecker(d, "checkd", config)
		f.awaitCheckd(d, isReady)
		f.startDaemon(d, "saru", "")
	}
	unchanged := func(what, weightsOfD2 string) {
		t.Helper()
		f.awaitWeightsOn(d2, 80, weightsOfD2)
		time.Sleep(2 * time.Second) // saru reads the services each second.
		f.awaitAllBucketsServed()
		for _, d := range f.lab.Directors {
			logs, _ := filepath.Glob(filepath.Join(d.Dir, "saru*.log"))
			if len(logs) == 0 {
				t.Fatalf("%s has no log of saru", d.Name)
			}
			for _, path := range logs {
				if text, err := os.ReadFile(path); err != nil || strings.Contains(string(text), "the share's division") {
					t.Fatalf("%s: the division of %s was in question: %v", what, d.Name, err)
				}
			}
		}
	}

	m.setHealthy("r1", "r2")
	for d, checkd := range map[*lab.Director]string{d1: released.Binaries(t, released.Newest).Checkd, d2: current} {
		start(d, checkd, hasServersUp(2))
		f.startDaemon(d, "syncd", "")
	}
	unchanged("beside the release, with an idle fallback", "[1 1]")
	m.setHealthy()
	unchanged("all servers have failed", "[1]")

	f.stopDaemon(d2, "saru")
	f.stopDaemon(d2, "checkd")
	f.startDaemon(d2, "saru", "")
	// saru remembers checkd, and takes no share until a reload says that it was removed on purpose.
	f.eventually("saru misses checkd", func() error {
		st, err := f.askSaru(d2)
		if err == nil && !strings.Contains(st.StateReason, "checkd does not answer") {
			return fmt.Errorf("%s %s", st.State, st.StateReason)
		}
		return err
	})
	f.signalDaemon(d2, "saru", unix.SIGHUP)
	unchanged("saru has restarted without checkd", "[1]")

	f.checkd = current
	f.stopDaemon(d1, "checkd")
	f.startChecker(d1, "checkd", config)
	f.awaitCheckd(d1, hasServersDown(2))
	f.powerCut(d2)
	f.must(d2.Boot())
	delete(f.outOfService, d2.Name)
	start(d2, current, hasServersDown(2))
	f.startDaemon(d2, "syncd", "")
	unchanged("a director has booted during the outage", "[1]")
	m.setHealthy("r1", "r2")
	unchanged("the servers have returned", "[1 1]")
}
