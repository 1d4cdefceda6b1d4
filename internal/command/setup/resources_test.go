package setup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Resources run on one director, so the others must not get clients that need them.
func TestResourcesGetModeSingleOrARemark(t *testing.T) {
	const apache = "walter 10.9.0.100/24/eth0 Filesystem::/dev/sdb1::/srv::ext4 apache2\n"
	for name, c := range map[string]struct {
		resources, mode           string
		wantsSingle, wantsWarning bool
	}{
		"the directors answer":   {apache, "", true, false},
		"another mode is named":  {apache, "flood", false, true},
		"there are real servers": {resources, "", true, false},
		"only an address":        {"walter 10.9.0.100/24/eth0\n", "", true, false},
	} {
		files, remarks, err := GenerateFiles(t.Context(), newMachine(heartbeatFiles("", c.resources)), Request{ConvertFrom: "ha.cf", Mode: c.mode}, nil, "/etc/saru")
		must(t, err)
		isSingle, warns := strings.Contains(string(files[saruFileName]), `"single"`), strings.Contains(strings.Join(remarks, "\n"), "use --mode single")
		if isSingle != c.wantsSingle || warns != c.wantsWarning {
			t.Errorf("%s:\n%s\n%q", name, files[saruFileName], remarks)
		}
	}
}

// A command may contain a password, however the file spells the section.
func TestFileWithCommandsIsPrivate(t *testing.T) {
	for text, want := range map[string]os.FileMode{
		"[share.notify]\nrun = 'true --token=hunter2'":      0o600,
		"[notify]\nrun = 'true --token=hunter2'":            0o600,
		"[ Notify ]\nrun = 'true --token=hunter2'":          0o600,
		"[share]\nnotify.run = 'true --token=hunter2'":      0o600,
		"# [notify]\n# run = 'true --token=hunter2'":        0o600,
		"share = {notify = {run = 'true --token=hunter2'}}": 0o600,
		"[[track]]\ncommand = 'true --token=hunter2'":       0o600,
		"[share]\nid = 1": 0o644,
	} {
		dir := t.TempDir()
		must(t, Files{saruFileName: []byte(text)}.publish([]string{saruFileName}, dir, t.TempDir()))
		info, err := os.Stat(filepath.Join(dir, saruFileName))
		if must(t, err); info.Mode() != want {
			t.Errorf("%q has mode %v, want %v", text, info.Mode(), want)
		}
	}
}
