package setup

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"testing"

	"saru/internal/config"
	"saru/internal/seal"
)

func writeFiles(t *testing.T, dir string, files map[string]string) {
	for name, text := range files {
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
}

func applyUpdate(t *testing.T, dir string, offered Files) *Update {
	t.Helper()
	u, err := PlanUpdate(dir, offered)
	must(t, err)
	must(t, u.Apply())
	return u
}

func TestUpdateRespectsModesOwnersAndLinks(t *testing.T) {
	s, elsewhere := &site{T: t, dir: t.TempDir()}, t.TempDir()
	key := seal.NewKey()
	writeFiles(t, s.dir, map[string]string{keyFileName: key, checkdFileName: "# a", syncdFileName: "# b"})
	writeFiles(t, elsewhere, map[string]string{"target": "# c", "bystander": "# d"})
	must(t, os.Symlink(filepath.Join(elsewhere, "target"), filepath.Join(s.dir, saruFileName)))
	must(t, os.Symlink(filepath.Join(elsewhere, "bystander"), filepath.Join(s.dir, "saru.toml.old")))
	must(t, os.Chmod(filepath.Join(elsewhere, "target"), 0o664))
	checkd := filepath.Join(s.dir, checkdFileName)
	must(t, os.Chmod(checkd, 0o644))
	group := os.Getgid()
	if os.Chown(checkd, -1, 4) == nil {
		group = 4
	}
	reader, err := os.Open(checkd)
	must(t, err)
	defer reader.Close()

	applyUpdate(t, s.dir, Files{saruFileName: []byte("# C"), checkdFileName: []byte("# A")})
	want := map[string]string{
		keyFileName: "600 " + key, checkdFileName: "640 # A", saruFileName: "1000000777 # C",
		"checkd.toml.old": "600 # a", "syncd.toml.old": "600 # b", "saru.toml.old": "600 # c",
	}
	if got := s.contents(); !reflect.DeepEqual(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := (&site{T: t, dir: elsewhere}).contents(); !reflect.DeepEqual(got, map[string]string{"target": "664 # C", "bystander": "600 # d"}) {
		t.Errorf("beside the link's target: %q", got)
	}
	if info, err := os.Stat(checkd); err != nil || int(info.Sys().(*syscall.Stat_t).Gid) != group {
		t.Errorf("the group has changed: %v", err)
	}
	if text, _ := io.ReadAll(reader); string(text) != "# a" {
		t.Errorf("a daemon that was reading gets %q", text)
	}
	// The same update again must not replace the copies by the new files.
	applyUpdate(t, s.dir, Files{saruFileName: []byte("# C"), checkdFileName: []byte("# A")})
	if got := s.contents(); !reflect.DeepEqual(got, want) {
		t.Errorf("after a repetition: %q", got)
	}
}

func TestFailedUpdateChangesNoFile(t *testing.T) {
	s := &site{T: t, dir: t.TempDir()}
	writeFiles(t, s.dir, map[string]string{checkdFileName: "# a", saruFileName: "# b"})
	offered := Files{checkdFileName: []byte("# A"), saruFileName: []byte("# B")}
	for want, disturb := range map[string]func() error{
		"changed meanwhile": func() error { return os.WriteFile(filepath.Join(s.dir, checkdFileName), []byte("# edited"), 0o600) },
		"is a directory":    func() error { return os.Mkdir(filepath.Join(s.dir, "saru.toml.old"), 0o700) },
	} {
		u, err := PlanUpdate(s.dir, offered)
		must(t, err)
		must(t, disturb())
		before := s.contents()
		err = u.Apply()
		after := s.contents()
		delete(after, "checkd.toml.old")
		delete(before, "checkd.toml.old")
		if err == nil || !reflect.DeepEqual(before, after) {
			t.Errorf("%s: %v; %q became %q", want, err, before, after)
		}
	}
}

func TestUpdateKeepsSettingsOfOneMachine(t *testing.T) {
	for name, c := range map[string]struct{ file, present, offered, want string }{
		"both have one": {saruFileName, "[cluster]\nnode = 'd2'\nweight = 0x32 # small\n", "[cluster]\nnode   = 'd1'\nweight = 200 # big\nname = 'x'\n", "[cluster]\nnode = 'd2'\nweight = 0x32 # small\nname = 'x'\n"},
		"only this one": {saruFileName, "[cluster]\nweight = 50", "# top\n[ cluster ] # c\nbind = 'auto'\n", "# top\n[ cluster ] # c\nweight = 50\nbind = 'auto'\n"},
		"new director":  {saruFileName, "", "[cluster]\nNode = 'd1'\r\nbind = '10.9.0.2'\nweight = 7", "[cluster]\nbind = 'auto'\n"},
		"dotted keys":   {saruFileName, "cluster.bind = '10.9.0.3'\ncluster.node = 'd2'", "cluster.bind = 'auto'\n[share]\n", "cluster.node = 'd2'\ncluster.bind = '10.9.0.3'\n[share]\n"},
		"broken file":   {saruFileName, "[cluster]\nname = \"open\nweight = 50 # small\n[share]\nweight = 1", "[cluster]\n", "[cluster]\nweight = 50 # small\n"},
		"own metrics":   {syncdFileName, "[control]\nmetrics = '10.9.0.3:9647'", "# only comments\n", "# only comments\n\n[control]\nmetrics = '10.9.0.3:9647'\n"},
		"any metrics":   {saruFileName, "[control]\nmetrics = '127.0.0.1:1'", "[control]\nmetrics = 'auto'\n", "[control]\nmetrics = 'auto'\n"},
		"listen":        {checkdFileName, "[cluster]\nlisten = 'b'", "[[service]]\nlisten = 'v'\n[cluster]\nlisten = 'a'\n", "[[service]]\nlisten = 'v'\n[cluster]\nlisten = 'b'\n"},
		"inline table":  {saruFileName, "cluster = {node = 'd2'}", "cluster = {node = 'd1'}", ""},
		"in a text":     {saruFileName, "", "[cluster]\nname = '''\nnode = 'x'\n'''\nnode = 'd1'\n", ""},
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
		f, again := Files{saruFileName: offered}, Files{saruFileName: offered}
		_, err := f.keepOwnSettings(Files{saruFileName: present})
		must(t, err)
		_, err = again.keepOwnSettings(f)
		must(t, err)
		own, _ := readValues(present)
		theirs, _ := readValues(offered)
		got, _ := readValues(f[saruFileName])
		if own["cluster.bind"] == nil && theirs["cluster.bind"] != nil {
			own["cluster.bind"] = "auto"
		}
		isWrong := func(want values, keys ...string) bool {
			return slices.ContainsFunc(keys, func(key string) bool { return got[key] != want[key] })
		}
		if isWrong(own, "cluster.node", "cluster.bind", "cluster.weight", "control.metrics") || isWrong(theirs, "cluster.name", "control.socket") || !bytes.Equal(f[saruFileName], again[saruFileName]) {
			t.Fatalf("%q with %q gives %q, and then %q", present, offered, f[saruFileName], again[saruFileName])
		}
	}
}

func FuzzKeepOwnSettings(f *testing.F) {
	f.Add([]byte("[cluster]\nnode = 'd2'\nweight = ["), []byte("cluster.bind = 'a'\n[control]\nmetrics = '10.9.0.2:1'"))
	f.Fuzz(func(t *testing.T, present, offered []byte) {
		_, wasValid := readValues(offered)
		files := Files{saruFileName: offered}
		_, err := files.keepOwnSettings(Files{saruFileName: present})
		if _, isValid := readValues(files[saruFileName]); err == nil && isValid != wasValid {
			t.Errorf("%q became %q", offered, files[saruFileName])
		}
	})
}

func TestUpdateNeverChangesARole(t *testing.T) {
	const witness, director = "[cluster]\nrole = 'witness'\n", "[cluster]\n"
	for present, offered := range map[string]string{witness: director, director: witness, witness + "broken": director} {
		dir := t.TempDir()
		writeFiles(t, dir, map[string]string{saruFileName: present})
		if _, err := PlanUpdate(dir, Files{saruFileName: []byte(offered)}); config.ExitStatus(err) != config.BadInputStatus || errors.Is(err, ErrWitness) != (offered == director) {
			t.Errorf("%q over %q: %v", offered, present, err)
		}
	}
}

func TestImportDoesNotChangeKeyOfRunningDirector(t *testing.T) {
	old, next, dir := seal.NewKey()+"\n", seal.NewKey()+"\n", t.TempDir()
	socket, outside := filepath.Join(dir, "s"), filepath.Join(t.TempDir(), "key")
	must(t, os.WriteFile(outside, []byte(next), 0o600))
	saru := func(keyFile string) string {
		return fmt.Sprintf("[cluster]\nkey_file = %q\n[control]\nsocket = %q\nsyncd = '%[2]s.no'\ncheckd = '%[2]s.no'\n", keyFile, socket)
	}
	inside := filepath.Join(dir, keyFileName)
	writeFiles(t, dir, map[string]string{keyFileName: old, saruFileName: saru(inside)})
	for _, c := range []struct{ key, keyFile, want string }{
		{"# the same\n" + old, inside, ""},
		{next, inside, "another cluster's"},
		{old, outside, "another cluster's"},
		{old + next + "seed " + old, inside, "another round"},
	} {
		plan := func(ignore ...string) error {
			command := Command{ConfigPath: filepath.Join(dir, saruFileName), Ignore: ignore}
			_, err := command.planUpdate(Files{keyFileName: []byte(c.key), saruFileName: []byte(saru(c.keyFile))})
			return err
		}
		must(t, plan())
		daemon, err := net.Listen("unix", socket)
		must(t, err)
		must(t, plan(mistakeKey))
		if err := plan(); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %v, want %q", err, c.want)
		}
		daemon.Close()
	}
}

func TestCheckFindsKeyFileWhoseNameBeginsLikeTheUsualOne(t *testing.T) {
	dir := t.TempDir()
	writeFiles(t, dir, map[string]string{keyFileName + ".2026": seal.NewKey()})
	f := Files{saruFileName: fmt.Appendf(nil, "[cluster]\nkey_file = '%s/cluster.key.2026'\n", dir)}
	_, err := f.Check(t.Context(), &Machine{}, dir)
	must(t, err)
}
