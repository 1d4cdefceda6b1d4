package configdir

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"saru/internal/checkd/loader"
	"saru/internal/config"
	"saru/internal/seal"
)

func updateFolder(t *testing.T, dir string, offered Files) *Update {
	t.Helper()
	u, err := PlanUpdate(dir, offered)
	must(t, err)
	must(t, u.Apply())
	return u
}

func TestUpdateRespectsModesOwnersAndLinks(t *testing.T) {
	dir, elsewhere := t.TempDir(), t.TempDir()
	key := seal.NewKey()
	putFiles(t, dir, map[string]string{KeyFile: key, CheckdFile: "# a", SyncdFile: "# b"})
	putFiles(t, elsewhere, map[string]string{"target": "# c", "bystander": "# d"})
	must(t, os.Symlink(filepath.Join(elsewhere, "target"), filepath.Join(dir, SaruFile)))
	must(t, os.Symlink(filepath.Join(elsewhere, "bystander"), filepath.Join(dir, "saru.toml.old")))
	must(t, os.Chmod(filepath.Join(elsewhere, "target"), 0o664))
	checkd := filepath.Join(dir, CheckdFile)
	must(t, os.Chmod(checkd, 0o644))
	group := os.Getgid()
	if os.Chown(checkd, -1, 4) == nil {
		group = 4
	}
	reader, err := os.Open(checkd)
	must(t, err)
	defer reader.Close()

	updateFolder(t, dir, Files{SaruFile: []byte("# C"), CheckdFile: []byte("# A")})
	want := map[string]string{
		KeyFile: "600 " + key, CheckdFile: "640 # A", SaruFile: "1000000777 # C",
		"checkd.toml.old": "600 # a", "syncd.toml.old": "600 # b", "saru.toml.old": "600 # c",
	}
	if got := listContents(t, dir); !reflect.DeepEqual(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := listContents(t, elsewhere); !reflect.DeepEqual(got, map[string]string{"target": "660 # C", "bystander": "600 # d"}) {
		t.Errorf("beside the link's target: %q", got)
	}
	if info, err := os.Stat(checkd); err != nil || int(info.Sys().(*syscall.Stat_t).Gid) != group {
		t.Errorf("the group has changed: %v", err)
	}
	if text, _ := io.ReadAll(reader); string(text) != "# a" {
		t.Errorf("a daemon that was reading gets %q", text)
	}
	// The same update again must not replace the copies by the new files.
	updateFolder(t, dir, Files{SaruFile: []byte("# C"), CheckdFile: []byte("# A")})
	if got := listContents(t, dir); !reflect.DeepEqual(got, want) {
		t.Errorf("after a repetition: %q", got)
	}
}

func TestFailedUpdateChangesNoFile(t *testing.T) {
	dir := t.TempDir()
	putFiles(t, dir, map[string]string{CheckdFile: "# a", SaruFile: "# b"})
	offered := Files{CheckdFile: []byte("# A"), SaruFile: []byte("# B")}
	for want, disturb := range map[string]func() error{
		"changed meanwhile": func() error { return os.WriteFile(filepath.Join(dir, CheckdFile), []byte("# edited"), 0o600) },
		"is a directory":    func() error { return os.Mkdir(filepath.Join(dir, "saru.toml.old"), 0o700) },
	} {
		u, err := PlanUpdate(dir, offered)
		must(t, err)
		must(t, disturb())
		before := listContents(t, dir)
		err = u.Apply()
		after := listContents(t, dir)
		delete(after, "checkd.toml.old")
		delete(before, "checkd.toml.old")
		if err == nil || !reflect.DeepEqual(before, after) {
			t.Errorf("%s: %v; %q became %q", want, err, before, after)
		}
	}
}

func TestUpdateKeepsSettingsOfOneMachine(t *testing.T) {
	for name, c := range map[string]struct{ file, present, offered, want string }{
		"both have one": {SaruFile, "[cluster]\nnode = 'd2'\nweight = 0x32 # small\n", "[cluster]\nnode   = 'd1'\nweight = 200 # big\nname = 'x'\n", "[cluster]\nnode = 'd2'\nweight = 0x32 # small\nname = 'x'\n"},
		"only this one": {SaruFile, "[cluster]\nweight = 50", "# top\n[ cluster ] # c\nbind = 'auto'\n", "# top\n[ cluster ] # c\nweight = 50\nbind = 'auto'\n"},
		"new director":  {SaruFile, "", "[cluster]\nNode = 'd1'\r\nbind = '10.9.0.2'\nweight = 7", "[cluster]\nbind = 'auto'\n"},
		"dotted keys":   {SaruFile, "cluster.bind = '10.9.0.3'\ncluster.node = 'd2'", "cluster.bind = 'auto'\n[share]\n", "cluster.node = 'd2'\ncluster.bind = '10.9.0.3'\n[share]\n"},
		"broken file":   {SaruFile, "[cluster]\nname = \"open\nweight = 50 # small\n[share]\nweight = 1", "[cluster]\n", "[cluster]\nweight = 50 # small\n"},
		"own metrics":   {SyncdFile, "[control]\nmetrics = '10.9.0.3:9647'", "# only comments\n", "# only comments\n\n[control]\nmetrics = '10.9.0.3:9647'\n"},
		"any metrics":   {SaruFile, "[control]\nmetrics = '127.0.0.1:1'", "[control]\nmetrics = 'auto'\n", "[control]\nmetrics = 'auto'\n"},
		"listen":        {CheckdFile, "[cluster]\nlisten = 'b'", "[[service]]\nlisten = 'v'\n[cluster]\nlisten = 'a'\n", "[[service]]\nlisten = 'v'\n[cluster]\nlisten = 'b'\n"},
		"inline table":  {SaruFile, "cluster = {node = 'd2'}", "cluster = {node = 'd1'}", ""},
		"in a text":     {SaruFile, "", "[cluster]\nname = '''\nnode = 'x'\n'''\nnode = 'd1'\n", ""},
	} {
		f := Files{c.file: []byte(c.offered)}
		kept, err := f.keepOwnSettings(Files{c.file: []byte(c.present)})
		if got := string(f[c.file]); got != c.want || (err != nil) != (c.want == "") || err == nil && (len(kept) == 0) != (c.want == c.offered) {
			t.Errorf("%s: got %q, %q, %v; want %q", name, got, kept, err, c.want)
		}
	}
}

func TestUpdateTakesAllOtherSettingsAndIsStable(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	generate := func() []byte {
		var text []byte
		for _, section := range [][]string{{"cluster", "node = 'd%d'", "bind = '10.9.0.%d'", "weight = %d", "name = 'c%d'"}, {"control", "metrics = '10.9.0.%d:1'", "socket = '/%d'"}} {
			if random.IntN(4) > 0 {
				text = fmt.Appendf(text, "[%s]\n", section[0])
				for _, i := range random.Perm(len(section) - 1)[random.IntN(len(section)):] {
					text = fmt.Appendf(text, section[i+1]+" # comment\n", 1+random.IntN(2))
				}
			}
		}
		return append(text, "[share]\n"...)
	}
	for range 500 {
		present, offered := generate(), generate()
		f, again := Files{SaruFile: offered}, Files{SaruFile: offered}
		_, err := f.keepOwnSettings(Files{SaruFile: present})
		must(t, err)
		_, err = again.keepOwnSettings(f)
		must(t, err)
		own, _ := readValues(present)
		theirs, _ := readValues(offered)
		got, _ := readValues(f[SaruFile])
		if own["cluster.bind"] == nil && theirs["cluster.bind"] != nil {
			own["cluster.bind"] = "auto"
		}
		isWrong := func(want values, keys ...string) bool {
			return slices.ContainsFunc(keys, func(key string) bool { return got[key] != want[key] })
		}
		if isWrong(own, "cluster.node", "cluster.bind", "cluster.weight", "control.metrics") || isWrong(theirs, "cluster.name", "control.socket") || !bytes.Equal(f[SaruFile], again[SaruFile]) {
			t.Fatalf("%q with %q gives %q, and then %q", present, offered, f[SaruFile], again[SaruFile])
		}
	}
}

func FuzzKeepOwnSettings(f *testing.F) {
	f.Add([]byte("[cluster]\nnode = 'd2'\nweight = ["), []byte("cluster.bind = 'a'\n[control]\nmetrics = '10.9.0.2:1'"))
	f.Fuzz(func(t *testing.T, present, offered []byte) {
		_, wasValid := readValues(offered)
		files := Files{SaruFile: offered}
		_, err := files.keepOwnSettings(Files{SaruFile: present})
		if _, isValid := readValues(files[SaruFile]); err == nil && isValid != wasValid {
			t.Errorf("%q became %q", offered, files[SaruFile])
		}
	})
}

func TestUpdateNeverChangesARole(t *testing.T) {
	const witness, director = "[cluster]\nrole = 'witness'\n", "[cluster]\n"
	for present, offered := range map[string]string{witness: director, director: witness, witness + "broken": director} {
		dir := t.TempDir()
		putFiles(t, dir, map[string]string{SaruFile: present})
		if _, err := PlanUpdate(dir, Files{SaruFile: []byte(offered)}); config.ExitStatus(err) != config.BadInputStatus || errors.Is(err, ErrWitness) != (offered == director) {
			t.Errorf("%q over %q: %v", offered, present, err)
		}
	}
}

func TestCheckFindsKeyFileWhoseNameBeginsLikeTheUsualOne(t *testing.T) {
	dir := t.TempDir()
	putFiles(t, dir, map[string]string{KeyFile + ".2026": seal.NewKey()})
	f := Files{SaruFile: fmt.Appendf(nil, "[cluster]\nkey_file = '%s/cluster.key.2026'\n", dir)}
	_, err := f.Check(t.Context(), loader.Loader{}, dir)
	must(t, err)
}

// listContents returns the mode and the text of each file in a folder.
func listContents(t testing.TB, dir string) map[string]string {
	all := map[string]string{}
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		info, err := e.Info()
		must(t, err)
		text, _ := os.ReadFile(filepath.Join(dir, e.Name()))
		all[e.Name()] = fmt.Sprintf("%o %s", info.Mode(), text)
	}
	return all
}

func TestUpdateKeepsACL(t *testing.T) {
	const attribute = "system.posix_acl_access"
	// This is user::rw-, user:0:r--, group::---, mask::r--, other::---.
	const acl = "\x02\x00\x00\x00" + "\x01\x00\x06\x00\xff\xff\xff\xff" + "\x02\x00\x04\x00\x00\x00\x00\x00" +
		"\x04\x00\x00\x00\xff\xff\xff\xff" + "\x10\x00\x04\x00\xff\xff\xff\xff" + "\x20\x00\x00\x00\xff\xff\xff\xff"
	dir := t.TempDir()
	path := filepath.Join(dir, SaruFile)
	putFiles(t, dir, map[string]string{SaruFile: "# a"})
	must(t, unix.Setxattr(path, attribute, []byte(acl), 0))
	updateFolder(t, dir, Files{SaruFile: []byte("# b")})
	got := make([]byte, len(acl))
	if _, err := unix.Getxattr(path, attribute, got); err != nil || string(got) != acl {
		t.Errorf("the ACL is %q: %v", got, err)
	}
}

// Every user can lock a folder that all may read.
func TestUpdateIsWrittenWhileTheFolderItselfIsLocked(t *testing.T) {
	dir := t.TempDir()
	folder, err := os.Open(dir)
	must(t, err)
	defer folder.Close()
	must(t, unix.Flock(int(folder.Fd()), unix.LOCK_EX))
	updateFolder(t, dir, Files{SaruFile: []byte("# a")})
}

func TestFolderLockKeepsOutOtherCommandsAndLeavesNoFile(t *testing.T) {
	dir := t.TempDir()
	open := func() *os.File {
		folder, err := os.Open(dir)
		must(t, err)
		t.Cleanup(func() { folder.Close() })
		return folder
	}
	unlock, _ := TryLockFolder(open())
	if _, ok := TryLockFolder(open()); ok {
		t.Error("two commands have the lock")
	}
	if !isLockedByOther(open()) {
		t.Error("a command of release 0.5.0 gets its lock")
	}
	if info, err := os.Stat(filepath.Join(dir, lockFileName)); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("other users can open the lock: %v, %v", info, err)
	}
	unlock()
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("%v is left", left)
	}
}

func putFiles(t *testing.T, dir string, files map[string]string) {
	for name, text := range files {
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
}
