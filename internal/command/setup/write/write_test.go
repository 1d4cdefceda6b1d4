package write_test

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"saru/internal/command/configdir"
	"saru/internal/command/setup"
	"saru/internal/command/setup/render"
	"saru/internal/command/setup/request"
	"saru/internal/command/setup/write"
	"saru/internal/seal"
	"saru/test/lib/fixture/setuptest"
)

func TestFilesOfAnotherReleaseStayUntilTheInputsChange(t *testing.T) {
	s := setuptest.NewSite(t)
	const source = "checkinterval=2\nvirtual=10.97.0.100:80\n\treal=10.97.0.21:80 gate\n\tchecktype=connect\n"
	from := filepath.Join(t.TempDir(), "ldirectord.cf")
	editSource := func(old, text string) {
		must(t, os.WriteFile(from, []byte(strings.Replace(source, old, text, 1)), 0o600))
	}
	line := setup.Command{ConvertFrom: from, Peers: request.ListFlag{"10.97.0.1"}}
	expectKept := func(reason string) {
		t.Helper()
		before := s.Contents()
		out, err := s.Run(0, line)
		after := s.Contents()
		before[write.InputsFileName] = after[write.InputsFileName]
		if err != nil || !strings.Contains(out, reason) || !reflect.DeepEqual(after, before) {
			t.Errorf("want %q and the same files, got %v:\n%s", reason, err, out)
		}
	}
	editSource("", "")
	_, err := s.Run(0, line)
	must(t, err)
	record := strings.Fields(s.Contents()[write.InputsFileName])
	// Later releases must find the same digest.
	if len(record) != 3 || record[0] != "600" || record[1] != "7077308ae6ee96df94718b2c8d77ffc4bc63efa4f7ec775c1928e1a55baeaea1" {
		t.Fatalf("the record's mode and text are %q", record)
	}

	// Other files are the operator's edit, unless the record says that init wrote them.
	files, err := configdir.Read(s.Dir)
	must(t, err)
	files[configdir.SaruFile] = []byte(strings.Replace(string(files[configdir.SaruFile]), `"5s"`, `"4s"`, 1))
	must(t, os.WriteFile(filepath.Join(s.Dir, configdir.SaruFile), files[configdir.SaruFile], 0o600))
	s.ExpectRefusal(0, line, "--force")
	must(t, os.WriteFile(filepath.Join(s.Dir, write.InputsFileName), write.FormatInputsRecord(record[1], files), 0o600))
	expectKept("the same flags and configuration")
	editSource("interval=2", "interval=3")
	s.ExpectRefusal(0, line, "--force")

	must(t, os.Remove(filepath.Join(s.Dir, write.InputsFileName)))
	expectKept("other settings differ")
	expectKept("the same flags and configuration")
	editSource("interval=2", "interval=4")
	s.ExpectRefusal(0, line, "--force")

	must(t, os.Remove(filepath.Join(s.Dir, write.InputsFileName)))
	for _, change := range []func(*setup.Command){
		func(*setup.Command) { editSource("0.21", "0.22") },
		func(*setup.Command) { editSource("0.100", "0.101") },
		func(c *setup.Command) { c.Mode = "forward" },
		func(c *setup.Command) { c.Target = request.TargetLocal },
		func(c *setup.Command) { c.ClusterName = "other" },
		func(c *setup.Command) { c.Peers = request.ListFlag{"10.97.0.2"} },
	} {
		editSource("", "")
		other := line
		change(&other)
		s.ExpectRefusal(0, other, "--force")
	}
}

func TestImportDoesNotChangeKeyOfRunningDirector(t *testing.T) {
	old, next, dir := seal.NewKey()+"\n", seal.NewKey()+"\n", t.TempDir()
	socket, outside := filepath.Join(dir, "s"), filepath.Join(t.TempDir(), "key")
	must(t, os.WriteFile(outside, []byte(next), 0o600))
	saru := func(keyFile string) string {
		return fmt.Sprintf("[cluster]\nkey_file = %q\n[control]\nsocket = %q\nsyncd = '%[2]s.no'\ncheckd = '%[2]s.no'\n", keyFile, socket)
	}
	inside := filepath.Join(dir, configdir.KeyFile)
	must(t, os.WriteFile(inside, []byte(old), 0o600))
	must(t, os.WriteFile(filepath.Join(dir, configdir.SaruFile), []byte(saru(inside)), 0o600))
	for _, c := range []struct{ key, keyFile, want string }{
		{key: "# the same\n" + old, keyFile: inside, want: ""},
		{key: next, keyFile: inside, want: "another cluster's"},
		{key: old, keyFile: outside, want: "another cluster's"},
		{key: old + next + "seed " + old, keyFile: inside, want: "another round"},
	} {
		plan := func(ignore ...string) error {
			o := request.Options{ConfigPath: filepath.Join(dir, configdir.SaruFile), Ignore: ignore}
			_, err := write.PlanUpdate(o, configdir.Files{configdir.KeyFile: []byte(c.key), configdir.SaruFile: []byte(saru(c.keyFile))})
			return err
		}
		must(t, plan())
		daemon, err := net.Listen("unix", socket)
		must(t, err)
		must(t, plan(request.MistakeKey))
		if err := plan(); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %v, want %q", err, c.want)
		}
		daemon.Close()
	}
}

// Imported files have no record of the flags, so only their values show that they lack the tracker.
func TestFilesWithoutTheTrackerDoNotPassForThoseOfPrimaryCheck(t *testing.T) {
	r := request.Request{VirtualAddrs: request.ListFlag{"10.9.0.100:5432"}, Peers: request.ListFlag{"10.9.0.2", "10.9.0.3"}, Mode: "single", Target: "local"}
	c := setup.Command{ConfigPath: t.TempDir() + "/saru.toml"}
	m := setuptest.NewMachine(nil)
	present, _, err := setuptest.GenerateFiles(t.Context(), m, r, nil, c.ConfigDir())
	if err == nil {
		err = os.WriteFile(c.ConfigPath, present[configdir.SaruFile], 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	r.PrimaryCheck = "is-primary"
	cluster, err := setup.Plan(t.Context(), m, r, nil, "/etc/saru")
	must(t, err)
	files, err := render.Files(cluster, c.ConfigDir())
	must(t, err)
	if earlier, _ := write.FindEarlierFiles(t.Context(), c.Options, m, &r, cluster, files); earlier != nil || len(files.PeekSections().Trackers) != 1 {
		t.Errorf("%s stays in place of\n%s", earlier[configdir.SaruFile], files[configdir.SaruFile])
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestConversionForgetsAnEarlierMigration(t *testing.T) {
	s := setuptest.NewSite(t)
	state := t.TempDir()
	// A site's test is parallel, and so cannot use t.Setenv.
	must(t, os.Setenv("STATE_DIRECTORY", state))
	defer os.Unsetenv("STATE_DIRECTORY")
	mark, from := filepath.Join(state, "legacy-closed-d1"), filepath.Join(state, "ldirectord.cf")
	must(t, os.WriteFile(mark, nil, 0o600))
	must(t, os.WriteFile(from, []byte("virtual=10.97.0.100:80\n\treal=10.97.0.21:80 gate\n\tchecktype=connect\n"), 0o600))
	_, err := s.Run(0, setup.Command{ConvertFrom: from, Peers: request.ListFlag{"10.97.0.1"}})
	must(t, err)
	if _, err := os.Stat(mark); err == nil {
		t.Error("the mark is still there")
	}
}
