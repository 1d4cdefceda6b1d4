package repo

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// fakeAptCache stands in for apt-cache. It offers the packages in $LISTED, and its meta
// packages depend on 6.12.9 and on 6.1.0-9.
const fakeAptCache = `#!/bin/sh
case $1 in
pkgnames) for p in $LISTED; do case $p in "$2"*) echo "$p" ;; esac; done ;;
depends)
	case $3 in
	linux-headers-6.12-amd64) name=linux-headers-6.12.9+deb12-amd64 ;;
	linux-headers-amd64) name=linux-headers-6.1.0-9-amd64 ;;
	esac
	case " $LISTED " in
	*" $name "*) echo "  Depends: $name" ;;
	*) echo "  Depends: <$name>" ;;
	esac ;;
esac
`

// For days at a time Debian's archive has a kernel's new headers, while the meta
// package still names the old ones, which are gone.
func TestHeadersScriptChoosesAvailableRelease(t *testing.T) {
	const old, former, next = "linux-headers-6.12.8+deb12-amd64", "linux-headers-6.12.9+deb12-amd64", "linux-headers-6.12.10+deb12-amd64"
	const others = " linux-headers-6.12.11+deb12-cloud-amd64 linux-headers-6.12.11+deb12-rt-amd64 linux-headers-6.12.11+deb12-common"
	for _, tc := range []struct{ series, listed, unpacked, lab, want, says string }{
		{"6.12", old + " " + former + " " + next, next, "", former, ""},
		{"6.12", old + " " + next, old, "", next, "taking " + next},
		// The script prefers the release that the lab boots.
		{"6.12", old + " " + former + " " + next, former, next, next, ""},
		{"6.12", old + " " + next, former, former, former, ""},
		{"6.12", old + " " + next, old, former, next, "taking " + next},
		{"6.12-oldest", old + " " + next, next, "", old, ""},
		{"6.1", old + " " + next, next, "", "", "kernel series 6.1: apt has no headers"},
		{"6.1-oldest", old + " " + next, next, "", "", "kernel series 6.1-oldest: apt has no headers"},
	} {
		h := newFakeAptHost(t, tc.series, tc.listed+others)
		h.markUnpacked(tc.unpacked)
		if tc.lab != "" {
			h.write("linux-"+tc.series+"/boot/vmlinuz-"+strings.TrimPrefix(tc.lab, "linux-headers-"), "")
		}
		got, said, err := h.run()
		if got != tc.want || (err == nil) != (tc.want != "") {
			t.Errorf("%+v: %q, %v", tc, got, err)
		}
		if !strings.Contains(said, tc.says) || strings.Count(said, "\n") != min(len(tc.says), 1) {
			t.Errorf("%+v: says %q, want one line", tc, said)
		}
	}
}

// A fakeAptHost is a folder with fake apt programs, in which headers.sh runs.
type fakeAptHost struct {
	t                   *testing.T
	dir, series, listed string
}

func newFakeAptHost(t *testing.T, series, listed string) *fakeAptHost {
	h := &fakeAptHost{t, t.TempDir(), series, listed}
	h.write("bin/apt-cache", fakeAptCache)
	// The fake download and unpacking only create empty files.
	h.write("bin/apt-get", "#!/bin/sh\nfor p; do case $p in linux-headers-*-amd64) : >\"$p.deb\" ;; esac; done\n")
	h.write("bin/dpkg", "#!/bin/sh\nd=$3/usr/src/$(basename \"$2\" .deb)\nmkdir -p \"$d\"\n: >\"$d/Makefile\"\n")
	return h
}

func (h *fakeAptHost) write(name, text string) {
	h.t.Helper()
	name = filepath.Join(h.dir, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte(text), 0o755)); err != nil {
		h.t.Fatal(err)
	}
}

// markUnpacked pretends that an earlier run has unpacked these headers.
func (h *fakeAptHost) markUnpacked(name string) {
	h.write("headers-"+h.series+"/usr/src/"+name+"/.unpacked", "")
}

// run runs headers.sh, and returns the name of the chosen headers and its standard error.
func (h *fakeAptHost) run() (name, said string, err error) {
	cmd := exec.Command(filepath.Join(root, "kmod/headers.sh"), h.series)
	cmd.Env = []string{"PATH=" + h.dir + "/bin:/usr/bin:/bin", "SARU_KMOD_CACHE=" + h.dir, "SARU_LAB_CACHE=" + h.dir, "LISTED=" + h.listed}
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	return strings.TrimPrefix(strings.TrimSpace(string(out)), h.dir+"/headers-"+h.series+"/usr/src/"), stderr.String(), err
}
