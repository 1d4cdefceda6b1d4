package e2e

import (
	"fmt"
	"testing"

	"golang.org/x/sys/unix"

	"saru/internal/need"
	"saru/internal/released"
)

// The checkds of version 0.2.0 are upgraded one after another. Orders and verdicts pass
// between the versions, and each version's command line works with the other's daemon.
func TestCheckdRollingUpgrade(t *testing.T) {
	need.IPVS(t, need.CountedClock)
	need.Long(t)
	f := newFarm(t, "checkd-upgrade", 3)
	f.serve()
	config := f.file("checkd.toml", fmt.Sprintf(`
check.web = { http = { expect = "^r" }, port = 80, timeout = "2s", fall = 2 }
[[service]]
listen = "10.9.0.100:%d"
scheduler = "rr"
check = "web"
servers = "10.9.0.21-23"`, talkPort)+f.clusterSection())
	old, current := released.Binaries(t, released.V020).Checkd, f.checkd
	f.checkd = old
	for _, d := range f.lab.Directors {
		f.startChecker(d, "checkd", config)
	}
	d1, d2, d3 := f.lab.Directors[0], f.lab.Directors[1], f.lab.Directors[2]
	f.says(d1, "3 up")
	f.decided(talkPort, "[1 1 1]")
	f.on(d1.Node, current, "drain", "10.9.0.21")
	f.decided(talkPort, "[0 1 1]")

	f.checkd = current
	f.stopDaemon(d1, "checkd")
	f.startChecker(d1, "checkd", config)
	f.says(d1, "2 up")
	f.decided(talkPort, "[0 1 1]")
	f.on(d1.Node, old, "enable", "10.9.0.21")
	f.decided(talkPort, "[1 1 1]")
	f.signalNginx("r2", unix.SIGSTOP)
	f.decided(talkPort, "[1 0 1]")

	f.stopDaemon(d2, "checkd")
	f.startChecker(d2, "checkd", config)
	f.says(d2, "1 down")
	f.on(d3.Node, old, "drain", "10.9.0.23")
	f.signalNginx("r2", unix.SIGCONT)
	f.decided(talkPort, "[1 1 0]")

	f.stopDaemon(d3, "checkd")
	f.startChecker(d3, "checkd", config)
	f.says(d3, "2 up")
	f.decided(talkPort, "[1 1 0]")
	t.Log(f.on(d3.Node, old, "status"), f.on(d3.Node, old, "explain", "10.9.0.23"))
}
