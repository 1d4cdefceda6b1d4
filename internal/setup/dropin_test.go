package setup

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
)

func TestDropInIsInstalledOnlyForConvertedPrograms(t *testing.T) {
	packaged, err := os.ReadFile("../../packaging/systemd/saru-notify.conf")
	if must(t, err); !bytes.Equal(packaged, dropIn) {
		t.Fatal("copy packaging/systemd/saru-notify.conf to internal/setup")
	}
	const definitions = "vrrp_script s {\nscript /bin/s\n}\ntrack_file seen {\nfile /run/f\n}\ntrack_file hidden {\nfile /tmp/f\n}\n"
	for statement, want := range map[string]bool{
		"": false, "track_file {\nseen\n}": false, "track_file {\nhidden\n}": true, "track_script {\ns\n}": true, "notify /bin/n": true,
	} {
		text, _ := convertKeepalived(t, newMachine(fakeDisk{}), Request{}, definitions+formatInstance("A", "10.9.0.110", statement))
		files, root := Files{saruFileName: []byte(text)}, t.TempDir()
		if wrote, err := files.installDropIn(root); wrote || err != nil {
			t.Errorf("%q without systemd: %v, %v", statement, wrote, err)
		}
		must(t, os.MkdirAll(filepath.Join(root, "run/systemd/system"), 0o755))
		_, err := files.installDropIn(root)
		must(t, err)
		if got, _ := os.ReadFile(filepath.Join(root, dropInPath)); bytes.Equal(got, packaged) != want {
			t.Errorf("%q: the drop-in is %q", statement, got)
		}
		if wrote, err := files.installDropIn(root); wrote || err != nil {
			t.Errorf("%q a second time: %v, %v", statement, wrote, err)
		}
	}
}
