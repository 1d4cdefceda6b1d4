package firsthour

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"saru/test/need"
)

// dist returns the folder with the result of "make dist".
func dist(t *testing.T) string { return prepared(t, "test-packages", "out/test-packages") }

func debian(t *testing.T, name string) string { return top(t, ".cache/roots/"+name) }

// inRoot returns the arguments of unshare that run a command in a copy of a Debian root.
func inRoot(t *testing.T, root, shared string, command ...string) []string {
	return append([]string{
		"--mount", "--uts", "--ipc", "--pid", "--fork", "--kill-child",
		top(t, "test/firsthour/testdata/root.sh"), root, t.TempDir(), shared,
	}, command...)
}

func TestPackageFromInstallToPurge(t *testing.T) {
	need.OnlyTarget(t, "test-packages")
	shared := t.TempDir()
	sh(t, top(t, "."), `cp "$1"/saru_*_$3.deb "$2/new.deb"
		cp test/firsthour/testdata/lifecycle.sh "$2"
		make deb VERSION=0.0.0~old LEVEL=0 DIST="$2"`, dist(t), shared, runtime.GOARCH)
	for _, suite := range []string{"bookworm", "trixie"} {
		t.Run(suite, func(t *testing.T) {
			sh(t, "/", `unshare --net "$@"`, inRoot(t, debian(t, suite), shared, "./lifecycle.sh")...)
		})
	}
}

func TestPackagesPassLintian(t *testing.T) {
	need.OnlyTarget(t, "test-packages")
	t.Log(sh(t, dist(t), `lintian --allow-root --fail-on error ./*.deb`))
}

// All formats have the same files, and static programs for the right processor.
func TestPackagesAgree(t *testing.T) {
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
			for p in {deb/usr,rpm/usr,tar/usr/local}/sbin/{saru,syncd,checkd}; do file $p | grep "$3.*statically"; done`,
			append(arch, dist(t))...)
	}
	if out := sh(t, dist(t), "sha256sum --check SHA256SUMS"); strings.Count(out, ": OK") != 7 {
		t.Errorf("want three formats for two processors, and the module:\n%s", out)
	}
}

// script joins the steps for one machine.
func script(all []step) string {
	var b strings.Builder
	for _, s := range all {
		fmt.Fprintln(&b, s.command)
	}
	return b.String()
}

func TestPackageAsTarball(t *testing.T) {
	need.OnlyTarget(t, "test-packages")
	commands := script(steps(t, "docs/installing.md", "From a tarball")) + "systemd-analyze verify --man=no saru.service; saru version"
	sh(t, "/", `unshare --net "$@"`, inRoot(t, debian(t, "trixie"), dist(t), "sh", "-ec", commands)...)
}

// The clone has what is committed. The test is root already, and installs below DESTDIR.
func TestPackageFromAClone(t *testing.T) {
	need.OnlyTarget(t, "test-packages")
	dist(t)
	const prelude = `sudo() { "$@"; }; unset MAKEFLAGS; export URL=file://$1 DESTDIR=$PWD/root LEVEL=0` + "\n"
	sh(t, t.TempDir(), prelude+script(steps(t, "docs/installing.md", "From the source"))+"root/usr/local/sbin/saru version", top(t, "."))
	out := sh(t, t.TempDir(), prelude+script(steps(t, "README.md", "Try and build"))+"ls out/dist/saru_*.deb", top(t, "."))
	if !strings.Contains(out, "Now kill one") {
		t.Error(out)
	}
}

// install is the first command of every guide. It would take an emulated director minutes.
const install = "apt install ./saru_*.deb"

// The files that the installation changes become a layer of the directors' roots.
func TestInstallForGuides(t *testing.T) {
	shared := prepared(t, "test-guides", "out/test-guides")
	for _, root := range []string{"bookworm", "bookworm-lvs"} {
		t.Run(root, func(t *testing.T) {
			commands := `touch /tmp/began; ` + install + `; mkdir -p "$0"
				find /etc /usr /var/lib/dpkg -cnewer /tmp/began | tar -c --no-recursion -T - | tar -xC "$0"`
			sh(t, "/", `unshare --net "$@"`, inRoot(t, debian(t, root), shared, "sh", "-ec", commands, root)...)
		})
	}
}
