package main

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"saru/test/need"
)

// Bad input ends with status 2 and one line, and leaves the kernel alone.
func TestRefusals(t *testing.T) {
	need.Target(t, "bound", need.Plain)
	l := newLab(t, 1, "")
	d := l.nodes[0]
	status := 2
	refused := func(what, says string) {
		t.Helper()
		out, err := d.saru("run", "--log_facility", "-")
		var exit *exec.ExitError
		if !errors.As(err, &exit) || exit.ExitCode() != status || !strings.Contains(out, says) || strings.Count(out, "\n") != 1 {
			t.Errorf("%s: %v, %q; want status %d and one line with %q", what, err, out, status, says)
		}
	}
	good, err := os.ReadFile(d.conf)
	l.must(err)
	write := func(old, now string) {
		l.must(os.WriteFile(d.conf, bytes.Replace(good, []byte(old), []byte(now), 1), 0o600))
	}
	write(`interface = "eth0"`, `interface = "eth0:1"`)
	refused("a name that no interface can have", `share.interface = "eth0:1"`)
	write(`target = "local"`, `target = "local"`+"\ncolour = 1")
	refused("an unknown key", `"share.colour"`)
	write(`target = "local"`, `target = "local"`)
	l.must(os.Chmod(filepath.Join(l.dir, "key"), 0o640))
	refused("an open key file", "chmod 600")
	if out, err := d.saru("check"); err == nil || !strings.Contains(out, "chmod 600") {
		t.Errorf("check: %v, %q", err, out)
	}
	l.must(os.Chmod(filepath.Join(l.dir, "key"), 0o600))
	l.clean(d)

	d.start()
	l.until("serves", l.shared(1))
	refused("a second saru", "another saru answers")
	write(d.name+".sock", "other.sock")
	status = 1 // any user can hold such a port for a while, so the next start may succeed
	refused("a second saru with another socket", "free it or choose another port")
	write("", "")
	if st, err := d.status(); err != nil || st.Share.Buckets != 256 {
		t.Errorf("the first saru after a second was refused: %+v, %v", st, err)
	}
	if out, err := d.saru("check"); err != nil || !strings.Contains(out, "nftables       yes") {
		t.Errorf("check: %v, %q", err, out)
	}
	d.signal(syscall.SIGTERM)
	if code := d.wait(); code != 0 {
		t.Errorf("exit status %d after SIGTERM", code)
	}
	l.clean(d)
}
