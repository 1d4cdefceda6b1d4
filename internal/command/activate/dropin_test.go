package activate_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"saru/internal/command/activate"
	"saru/internal/command/configdir"
	"saru/internal/command/setup/request"
	"saru/test/lib/fixture/setuptest"
)

func TestDropInIsInstalledOnlyForConvertedPrograms(t *testing.T) {
	packaged, err := os.ReadFile("../../../packaging/systemd/saru-notify.conf")
	if own, _ := os.ReadFile("saru-notify.conf"); err != nil || !bytes.Equal(own, packaged) {
		t.Fatal("copy packaging/systemd/saru-notify.conf to internal/command/activate")
	}
	if ofRole, _ := os.ReadFile("../../../packaging/ansible/roles/saru/files/saru-notify.conf"); !bytes.Equal(ofRole, packaged) {
		t.Fatal("copy packaging/systemd/saru-notify.conf to packaging/ansible/roles/saru/files")
	}
	const definitions = "vrrp_script s {\nscript /bin/s\n}\ntrack_file seen {\nfile /run/f\n}\ntrack_file hidden {\nfile /tmp/f\n}\n"
	for statement, want := range map[string]bool{
		"": false, "track_file {\nseen\n}": false, "track_file {\nhidden\n}": true, "track_script {\ns\n}": true, "notify /bin/n": true,
		`notify "pidof haproxy"`: false, `notify "/bin/systemctl start nginx"`: false, `notify "/bin/curl -so /dev/null http://127.0.0.1/"`: false,
		`notify "pidof haproxy" nobody`: false, `notify "/bin/killall -0 haproxy"`: false, `notify "/bin/curl -o /var/x http://127.0.0.1/"`: true,
		"notify_master pidof nobody\nnotify_backup pidof": true,
	} {
		text, _ := setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.FakeDisk{}), request.Request{}, definitions+setuptest.FormatInstance("A", "10.9.0.110", statement))
		files, root := configdir.Files{configdir.SaruFile: []byte(text)}, t.TempDir()
		if wrote, err := activate.WriteDropIn(files, root); wrote || err != nil {
			t.Errorf("%q without systemd: %v, %v", statement, wrote, err)
		}
		must(t, os.MkdirAll(filepath.Join(root, "run/systemd/system"), 0o755))
		_, err := activate.WriteDropIn(files, root)
		must(t, err)
		if got, _ := os.ReadFile(filepath.Join(root, activate.DropInPath)); bytes.HasPrefix(got, packaged) != want || bytes.HasSuffix(got, []byte("\nUMask=0077\n")) != want {
			t.Errorf("%q: the drop-in is %q", statement, got)
		}
		if wrote, err := activate.WriteDropIn(files, root); wrote || err != nil {
			t.Errorf("%q a second time: %v, %v", statement, wrote, err)
		}
	}
}

func TestDropInIsNotInstalledOnceTheProgramsAreGone(t *testing.T) {
	text, _ := setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.FakeDisk{}), request.Request{}, setuptest.FormatInstance("A", "10.9.0.110", "notify /bin/n"))
	text, _, _ = strings.Cut(text, configdir.NotifySectionHeader)
	if (configdir.Files{configdir.SaruFile: []byte(text)}).AsksForDropIn() {
		t.Error(text)
	}
}

func TestOperatorsDropInIsKept(t *testing.T) {
	text, _ := setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.FakeDisk{}), request.Request{}, setuptest.FormatInstance("A", "10.9.0.110", "notify /bin/n"))
	root := t.TempDir()
	path := filepath.Join(root, activate.DropInPath)
	must(t, errors.Join(os.MkdirAll(filepath.Join(root, "run/systemd/system"), 0o755), os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, nil, 0o644)))
	wrote, err := activate.WriteDropIn(configdir.Files{configdir.SaruFile: []byte(text)}, root)
	if got, _ := os.ReadFile(path); wrote || err != nil || len(got) > 0 {
		t.Errorf("wrote %v, %v: %q", wrote, err, got)
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// heartbeat gave its resources the umask 022, which init scripts rely on.
func TestDropInForResourcesKeepsTheUsualUmask(t *testing.T) {
	files, _, err := setuptest.GenerateFiles(t.Context(), setuptest.NewMachine(setuptest.HeartbeatFiles("", "walter 10.9.0.100 db")), request.Request{ConvertFrom: "ha.cf"}, nil, "/")
	must(t, err)
	root := t.TempDir()
	must(t, os.MkdirAll(filepath.Join(root, "run/systemd/system"), 0o755))
	_, err = activate.WriteDropIn(files, root)
	must(t, err)
	if got, _ := os.ReadFile(filepath.Join(root, activate.DropInPath)); !bytes.Contains(got, []byte("UMask=0022")) || bytes.Contains(got, []byte("UMask=0077")) {
		t.Errorf("the drop-in is %q", got)
	}
}
