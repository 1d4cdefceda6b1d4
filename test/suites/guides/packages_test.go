package guides

import (
	"flag"
	"fmt"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"saru/test/lib/machinelab"
	"saru/test/lib/need"
	"saru/test/lib/released"
)

// distDir returns the folder with the result of "make dist". The minimal roots exist by then.
func distDir(t *testing.T) string {
	need.Long(t)
	need.Root(t)
	need.Prepared(t, "packages-for-tests")
	return repoPath(t, "out/test-packages")
}

// releasedLayer names the layer of the root "bookworm" in which the newest release's package is installed.
var releasedLayer = "bookworm@" + released.Newest.Version

// rootBelow returns the folder of the root on which a layer lies.
func rootBelow(t *testing.T, layer string) string {
	name, _, _ := strings.Cut(layer, "@")
	return machinelab.DebianRoot(t, name)
}

func TestDebianPackageInstallsUpgradesAndPurges(t *testing.T) {
	dist := distDir(t)
	shared := t.TempDir()
	sh(t, repoPath(t, "."), `cp "$1"/saru_*_$3.deb "$2/new.deb"
			cp "$4"/saru_*.deb "$2/old.deb"
			cp test/suites/guides/testdata/lifecycle.sh "$2"`, dist, shared, runtime.GOARCH, released.DebianPackages(t, released.Newest))
	for _, suite := range []string{"bookworm", "trixie"} {
		t.Run(suite, func(t *testing.T) {
			sh(t, "/", `unshare --net "$@"`, machinelab.UnshareArgs(t, machinelab.DebianRoot(t, suite), shared, "./lifecycle.sh")...)
		})
	}
}

// apt and DKMS keep the old module unless a changed source has a higher version.
func TestModulePackageUpgradesReleasedOne(t *testing.T) {
	need.Frozen(t)
	dist := distDir(t)
	sh(t, t.TempDir(), `version() { dpkg-deb --field "$1"/*-dkms_*.deb Version; }
				dpkg-deb --extract "$1"/*-dkms_*.deb old
				dpkg-deb --extract "$2"/*-dkms_*.deb new
				diff -rq old/usr/src new/usr/src || dpkg --compare-versions "$(version "$1")" lt "$(version "$2")"`,
		released.DebianPackages(t, released.Newest), dist)
}

func TestPackagesPassLintian(t *testing.T) {
	need.Packages(t, "lintian")
	t.Log(sh(t, distDir(t), `lintian --allow-root --fail-on error ./*.deb`))
}

// All formats have the same files, and static programs for the right processor.
func TestAllPackageFormatsHaveSameFiles(t *testing.T) {
	need.Packages(t, "rpm", "file")
	dist := distDir(t)
	for _, arch := range [][]string{{"amd64", "x86_64", "x86-64"}, {"arm64", "aarch64", "aarch64"}} {
		sh(t, t.TempDir(), `mkdir deb rpm tar
			dpkg-deb --extract "$4"/saru_*_$1.deb deb
			rpm --root "$PWD/rpm" --dbpath /db --install --noscripts --nodeps --ignorearch "$4"/saru-*.$2.rpm
			tar -C tar -xf "$4"/saru_*_$1.tar.gz
			list() {
				(cd $1 && find etc usr -type f -printf '%m %p\n') | sed 's,/local/,/,; s,vendor-completions,site-functions,' |
					grep -Ev 'init\.d|lintian|copyright|changelog\.gz' | sort
			}
			diff <(list deb) <(list rpm)
			diff <(list deb) <(list tar)
			for docs in {deb/usr,rpm/usr,tar/usr/local}/share/doc/saru; do grep 'GPL-2.0-only OR Apache-2.0' $docs/NOTICE; done
			for p in {deb/usr,rpm/usr,tar/usr/local}/sbin/{saru,syncd,checkd}; do file $p | grep "$3.*statically"; done`,
			append(arch, dist)...)
	}
	if out := sh(t, dist, "sha256sum --check SHA256SUMS"); strings.Count(out, ": OK") != 7 {
		t.Errorf("want three formats for two processors, and the module:\n%s", out)
	}
}

// joinSteps joins the steps for one machine into a script.
func joinSteps(all []step) string {
	var b strings.Builder
	for _, s := range all {
		fmt.Fprintln(&b, s.Command)
	}
	return b.String()
}

func TestTarballInstallsAsDocumented(t *testing.T) {
	commands := joinSteps(readSteps(t, "docs/installing.md", "From a tarball")) + "systemd-analyze verify --man=no saru.service; saru version"
	sh(t, "/", `unshare --net "$@"`, machinelab.UnshareArgs(t, machinelab.DebianRoot(t, "trixie"), distDir(t), "sh", "-ec", commands)...)
}

// runInClone runs a page's commands, and then a last one, in a new clone of the repository. The
// clone has only what is committed, and shares the downloads in .cache. The test is root already.
// "make install" puts its files below destDir.
func runInClone(t *testing.T, steps []step, last string) (destDir, output string) {
	need.Long(t)
	need.Root(t)
	// This keeps a plain "go test" from running commands that install packages.
	need.Prepared(t, "build")
	need.Programs(t, "git", "make")
	need.Files(t, repoPath(t, ".git"))
	const prelude = `git clone --quiet "file://$1" saru
		cd saru
		mkdir -p "$1/.cache"
		ln -s "$1/.cache" .cache
		sudo() { "$@"; }
		unset MAKEFLAGS ONLY SHARD ARGS OUT
		export DESTDIR=$2 LEVEL=0 TESTS=./internal/seal
`
	destDir = filepath.Join(t.TempDir(), "root")
	return destDir, sh(t, t.TempDir(), prelude+joinSteps(steps)+last, repoPath(t, "."), destDir)
}

// cloneLayer names the layer of the root "bookworm" that has the files of "make install".
const cloneLayer = "bookworm@clone"

// "make layer-from-clone" keeps the installed files for a cluster, which runs when the clone is gone.
func TestCloneBuildsAndInstallsAsDocumented(t *testing.T) {
	destDir, _ := runInClone(t, readSteps(t, "docs/installing.md", "From the source"), "$DESTDIR/usr/local/sbin/saru version")
	keepLayer(t, destDir, cloneLayer)
}

// TESTS limits the suites to one small package.
func TestREADMECommandsWorkInClone(t *testing.T) {
	need.RealTime(t, "make try runs real daemons")
	_, out := runInClone(t, readSteps(t, "README.md", "Try and test"), "ls out/dist/saru_*.deb")
	if !strings.Contains(out, "100 of 100 connections survived") {
		t.Error(out)
	}
}

var layersFlag = flag.String("layers", "", "the `folder` that keeps the layers of the directors' roots")

// keepLayer moves a folder of installed files to the folder of the flag -layers, if that flag is set.
func keepLayer(t *testing.T, dir, layer string) {
	if *layersFlag != "" {
		sh(t, "/", `mkdir -p "$2"; mv -T "$1" "$2/$3"`, dir, *layersFlag, layer)
	}
}

// The files that the installation changes become a layer of the directors' roots.
// "make layers-for-guides" keeps them for the tests of the guides.
func TestPackageInstallsInDirectorsRoots(t *testing.T) {
	need.Long(t)
	need.Root(t)
	need.Prepared(t, "package-for-guides")
	need.Target(t, "test-guides")
	packageDirs := map[string]string{}
	for _, root := range []string{"bookworm", "bookworm-lvs", "bookworm-proxy", "bookworm-bird"} {
		packageDirs[root] = repoPath(t, "out/test-guides")
	}
	packageDirs[releasedLayer] = released.DebianPackages(t, released.Newest)
	const commands = `touch /tmp/began; ` + machinelab.InstallCommand + `; mkdir layer
		find /etc /usr /var/lib/dpkg -cnewer /tmp/began | tar -c --no-recursion -T - | tar -xC layer`
	for layer, packageDir := range packageDirs {
		t.Run(layer, func(t *testing.T) {
			shared := t.TempDir()
			sh(t, shared, `cp "$1"/saru_*.deb .`, packageDir)
			sh(t, "/", `unshare --net "$@"`, machinelab.UnshareArgs(t, rootBelow(t, layer), shared, "sh", "-ec", commands)...)
			keepLayer(t, filepath.Join(shared, "layer"), layer)
		})
	}
}
