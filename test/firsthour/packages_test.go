package firsthour

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"saru/test/need"
	"saru/test/released"
)

// distDir returns the folder with the result of "make dist".
func distDir(t *testing.T) string { return requirePrepared(t, "test-packages", "out/test-packages") }

// layerOfV020 is the layer of the root "bookworm" in which the package of 0.2.0 is installed.
const layerOfV020 = "bookworm@0.2.0"

// debianRoot returns the folder of a root, or of the root below a layer.
func debianRoot(t *testing.T, name string) string {
	name, _, _ = strings.Cut(name, "@")
	return repoPath(t, ".cache/roots/"+name)
}

// unshareArgs returns the arguments of unshare that run a command in a copy of a Debian root.
func unshareArgs(t *testing.T, root, shared string, command ...string) []string {
	return append([]string{
		"--mount", "--uts", "--ipc", "--pid", "--fork", "--kill-child",
		repoPath(t, "test/firsthour/testdata/root.sh"), root, t.TempDir(), shared,
	}, command...)
}

func TestDebianPackageInstallsUpgradesAndPurges(t *testing.T) {
	need.OnlyTarget(t, "test-packages")
	shared := t.TempDir()
	sh(t, repoPath(t, "."), `cp "$1"/saru_*_$3.deb "$2/new.deb"
		cp "$4"/saru_*.deb "$2/old.deb"
		cp test/firsthour/testdata/lifecycle.sh "$2"`, distDir(t), shared, runtime.GOARCH, released.DebianPackages(t, released.V020))
	for _, suite := range []string{"bookworm", "trixie"} {
		t.Run(suite, func(t *testing.T) {
			sh(t, "/", `unshare --net "$@"`, unshareArgs(t, debianRoot(t, suite), shared, "./lifecycle.sh")...)
		})
	}
}

// apt and DKMS keep the old module unless a changed source has a higher version.
func TestModulePackageUpgradesReleasedOne(t *testing.T) {
	need.OnlyTarget(t, "test-packages")
	sh(t, t.TempDir(), `version() { dpkg-deb --field "$1"/*-dkms_*.deb Version; }
		dpkg-deb --extract "$1"/*-dkms_*.deb old
		dpkg-deb --extract "$2"/*-dkms_*.deb new
		diff -rq old/usr/src new/usr/src || dpkg --compare-versions "$(version "$1")" lt "$(version "$2")"`,
		released.DebianPackages(t, released.V020), distDir(t))
}

func TestPackagesPassLintian(t *testing.T) {
	need.OnlyTarget(t, "test-packages")
	t.Log(sh(t, distDir(t), `lintian --allow-root --fail-on error ./*.deb`))
}

// All formats have the same files, and static programs for the right processor.
func TestAllPackageFormatsHaveSameFiles(t *testing.T) {
	need.OnlyTarget(t, "test-packages")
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
			append(arch, distDir(t))...)
	}
	if out := sh(t, distDir(t), "sha256sum --check SHA256SUMS"); strings.Count(out, ": OK") != 7 {
		t.Errorf("want three formats for two processors, and the module:\n%s", out)
	}
}

// joinSteps joins the steps for one machine into a script.
func joinSteps(all []step) string {
	var b strings.Builder
	for _, s := range all {
		fmt.Fprintln(&b, s.command)
	}
	return b.String()
}

func TestTarballInstallsAsDocumented(t *testing.T) {
	need.OnlyTarget(t, "test-packages")
	commands := joinSteps(readSteps(t, "docs/installing.md", "From a tarball")) + "systemd-analyze verify --man=no saru.service; saru version"
	sh(t, "/", `unshare --net "$@"`, unshareArgs(t, debianRoot(t, "trixie"), distDir(t), "sh", "-ec", commands)...)
}

// The clone has only what is committed. The test is root already, and installs below DESTDIR.
func TestCloneBuildsAndInstallsAsDocumented(t *testing.T) {
	need.OnlyTarget(t, "test-packages")
	distDir(t)
	const prelude = `sudo() { "$@"; }; unset MAKEFLAGS; export URL=file://$1 DESTDIR=$PWD/root LEVEL=0` + "\n"
	sh(t, t.TempDir(), prelude+joinSteps(readSteps(t, "docs/installing.md", "From the source"))+"root/usr/local/sbin/saru version", repoPath(t, "."))
	out := sh(t, t.TempDir(), prelude+joinSteps(readSteps(t, "README.md", "Try and build"))+"ls out/dist/saru_*.deb", repoPath(t, "."))
	if !strings.Contains(out, "connections survived") {
		t.Error(out)
	}
}

// installCommand is the first command of every guide. It would take an emulated director
// minutes.
const installCommand = "apt install ./saru_*.deb"

// The files that the installation changes become a layer of the directors' roots.
func TestInstallForGuides(t *testing.T) {
	shared := requirePrepared(t, "test-guides", "out/test-guides")
	for _, layer := range []string{"bookworm", "bookworm-lvs", "bookworm-bird", layerOfV020} {
		t.Run(layer, func(t *testing.T) {
			commands := `touch /tmp/began; ` + installCommand + `; mkdir -p "/root/$0"
				find /etc /usr /var/lib/dpkg -cnewer /tmp/began | tar -c --no-recursion -T - | tar -xC "/root/$0"`
			if layer == layerOfV020 {
				sh(t, shared, `mkdir -p released; cp "$1"/saru_*.deb released`, released.DebianPackages(t, released.V020))
				commands = "cd released; " + commands
			}
			sh(t, "/", `unshare --net "$@"`, unshareArgs(t, debianRoot(t, layer), shared, "sh", "-ec", commands, layer)...)
		})
	}
}
