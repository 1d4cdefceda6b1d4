package guides

import (
	"testing"

	"saru/test/lib/machinelab"
	"saru/test/lib/need"
	"saru/test/lib/released"
)

// testdata/target.sh has the cases. They run under the systemd of each Debian release, with
// the installed units and stand-ins for the daemons.
func TestTargetControlsTheDaemonsOfADirector(t *testing.T) {
	need.Long(t)
	need.Root(t)
	need.Prepared(t, "root-bookworm-nft")
	need.Prepared(t, "root-trixie-nft")
	for _, suite := range []string{"bookworm", "trixie"} {
		t.Run(suite, func(t *testing.T) {
			t.Parallel()
			root := machinelab.DebianRoot(t, suite+"-nft")
			shared := t.TempDir()
			sh(t, repoPath(t, "."), `mkdir "$1/bin" "$1/released"
				for daemon in saru syncd checkd; do
					cp test/suites/guides/testdata/standin.sh "$1/bin/$daemon"
					git show "$2:packaging/systemd/$daemon.service" >"$1/released/$daemon.service"
				done
				DESTDIR=$1/installed PREFIX=/usr BIN=$1/bin packaging/dist/install.sh
				cp test/suites/guides/testdata/target.sh packaging/dist/deb/{postinst,prerm} "$1"`, shared, released.Newest.Commit)
			sh(t, "/", `group=$(mktemp -d "$(findmnt -nfo TARGET -t cgroup2)/saru-test-XXXXXX")
				trap 'find "$group" -type d -delete' EXIT
				(echo $BASHPID >"$group/cgroup.procs" && exec timeout -s KILL 10m unshare --net --cgroup "$@") || true`,
				machinelab.UnshareArgs(t, root, shared, "./target.sh", "boot")...)
			sh(t, shared, `[ -e passed ] || { cat log; exit 1; }`)
		})
	}
}
