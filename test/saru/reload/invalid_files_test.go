package main

import (
	"os"
	"testing"

	"saru/internal/daemon/control"
	"saru/internal/saru/api"
	"saru/internal/saru/settings"
	"saru/test/need"
)

func TestFileThatPreventsAStartIsAProblemUntilMended(t *testing.T) {
	need.Long(t)
	all := newDirectors(t, 2)
	d1, d2 := all[0], all[1]
	for _, d := range all {
		d.setJoin(all...)
		d.startAll()
	}
	d2.awaitHealth(0, directorsServe(2, 2))
	before, err := d2.status()
	d2.must(err)
	hasMovedNothing := func(st *api.Status) bool { return st.Epoch == before.Epoch }

	var onBoth []statusCondition
	for daemon, kind := range map[string]string{"saru": "file_invalid", "syncd": "syncd_degraded", "checkd": "checkd"} {
		good := d1.read(daemon)
		for _, damage := range []func(){
			func() { d1.write(daemon, good+"colour = 1\n") },
			func() { d1.must(os.Remove(d1.file(daemon))) },
		} {
			damage()
			d2.awaitHealth(1, hasProblem(kind, "d1"))
			d1.write(daemon, good)
			d2.awaitHealth(0)
		}
		onBoth = append(onBoth, hasProblem(kind, "d1", "d2"))
	}

	cfg, err := settings.Read(d1.conf)
	d1.must(err)
	d1.must(os.Chmod(cfg.File.Cluster.KeyFile, 0o644))
	d1.awaitHealth(1, onBoth...)
	d1.must(os.Chmod(cfg.File.Cluster.KeyFile, 0o600))
	d2.awaitHealth(0, hasMovedNothing)
}

func TestReloadWithoutAFileIsRefused(t *testing.T) {
	d := newDirectors(t, 1)[0]
	d.setJoin(d)
	d.startAll()
	d.awaitHealth(0)
	socketByDaemon := map[string]string{"saru": d.dir + "/d1.sock", "syncd": d.socket("syncd"), "checkd": d.socket("checkd")}
	checkReloads := func(situation string, wantRefusal bool) {
		t.Helper()
		for daemon, socket := range socketByDaemon {
			if _, err := control.NewClient(socket).Reload(t.Context(), false); (err != nil) != wantRefusal {
				t.Errorf("%s, the reload of %s gives %v", situation, daemon, err)
			}
		}
	}
	good := d.read("saru")
	d.write("saru", "# A copy was cut short.\n")
	checkReloads("with an empty saru.toml", true)
	d.must(os.Remove(d.conf))
	checkReloads("without saru.toml", true)
	d.write("saru", good)
	checkReloads("with all files", false)
	delete(socketByDaemon, "saru")
	d.must(os.Remove(d.file("syncd")))
	d.must(os.Remove(d.file("checkd")))
	checkReloads("without its own file", true)
}
