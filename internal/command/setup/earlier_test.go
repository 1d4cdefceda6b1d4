package setup

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

func TestFilesOfAnotherReleaseStayUntilTheInputsChange(t *testing.T) {
	s := newSite(t)
	const source = "checkinterval=2\nvirtual=10.97.0.100:80\n\treal=10.97.0.21:80 gate\n\tchecktype=connect\n"
	from := filepath.Join(t.TempDir(), "ldirectord.cf")
	editSource := func(old, text string) {
		must(t, os.WriteFile(from, []byte(strings.Replace(source, old, text, 1)), 0o600))
	}
	line := Command{Request: Request{ConvertFrom: from, Peers: ListFlag{"10.97.0.1"}}}
	expectKept := func(reason string) {
		t.Helper()
		before := s.contents()
		out, err := s.run(0, line)
		after := s.contents()
		before[inputsFileName] = after[inputsFileName]
		if err != nil || !strings.Contains(out, reason) || !reflect.DeepEqual(after, before) {
			t.Errorf("want %q and the same files, got %v:\n%s", reason, err, out)
		}
	}
	editSource("", "")
	_, err := s.run(0, line)
	must(t, err)
	record := strings.Fields(s.contents()[inputsFileName])
	// Later releases must find the same digest.
	if len(record) != 3 || record[0] != "600" || record[1] != "7077308ae6ee96df94718b2c8d77ffc4bc63efa4f7ec775c1928e1a55baeaea1" {
		t.Fatalf("the record's mode and text are %q", record)
	}

	// Other files are the operator's edit, unless the record says that init wrote them.
	files, err := ReadFiles(s.dir)
	must(t, err)
	files[saruFileName] = []byte(strings.Replace(string(files[saruFileName]), `"5s"`, `"4s"`, 1))
	writeFiles(t, s.dir, map[string]string{saruFileName: string(files[saruFileName])})
	s.expectRefusal(0, line, "--force")
	writeFiles(t, s.dir, map[string]string{inputsFileName: string(formatInputsRecord(record[1], files))})
	expectKept("the same flags and configuration")
	editSource("interval=2", "interval=3")
	s.expectRefusal(0, line, "--force")

	must(t, os.Remove(filepath.Join(s.dir, inputsFileName)))
	expectKept("other settings differ")
	expectKept("the same flags and configuration")
	editSource("interval=2", "interval=4")
	s.expectRefusal(0, line, "--force")

	must(t, os.Remove(filepath.Join(s.dir, inputsFileName)))
	for _, change := range []func(*Command){
		func(*Command) { editSource("0.21", "0.22") },
		func(*Command) { editSource("0.100", "0.101") },
		func(c *Command) { c.Mode = "single" },
		func(c *Command) { c.Target = targetLocal },
		func(c *Command) { c.ClusterName = "other" },
		func(c *Command) { c.Peers = ListFlag{"10.97.0.2"} },
	} {
		editSource("", "")
		other := line
		change(&other)
		s.expectRefusal(0, other, "--force")
	}
}
