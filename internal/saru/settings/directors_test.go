package settings

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"saru/internal/config"
	"saru/internal/seal"
)

const fileOfThreeDirectors = `[cluster]
bind = "192.0.2.1"
join = ["192.0.2.1", "192.0.2.2:7000", "192.0.2.3"]
key_file = "KEY"
[share]
addresses = ["192.0.2.100"]
interface = "lan1"
mode = "single"
local = "owner"
routes = ["10.7.0.0/16 via 192.0.2.9"]
notify.master = "/bin/first"
[[share.override]]
directors = ["192.0.2.2"]
interface = "lan2"
addresses = ["192.0.2.100/24"]
notify.master = "/bin/second"
[[share.override]]
directors = ["192.0.2.3"]
routes = []
[share.override.notify]
[[track]]
name = "t"
directors = ["192.0.2.1"]
file = "/run/first"
[[track]]
name = "t"
directors = ["192.0.2.3", "192.0.2.2"]
file = "/run/others"
`

func writeFileOfThreeDirectors(t *testing.T, edits ...string) string {
	path := filepath.Join(t.TempDir(), "saru.toml")
	text := strings.NewReplacer(append(edits, "KEY", path+".key")...).Replace(fileOfThreeDirectors)
	for name, content := range map[string]string{path: text, path + ".key": seal.NewKey()} {
		if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return path
}

func TestEachDirectorGetsItsOwnSections(t *testing.T) {
	for _, header := range []string{"[share]", "[[share]]"} {
		for bind, want := range map[string]string{
			"192.0.2.1":      "lan1 1 map[master:[/bin/first]] 1 /run/first",
			"192.0.2.2:7000": "lan2 1 map[master:[/bin/second]] 1 /run/others",
			"192.0.2.3":      "lan1 0 map[] 1 /run/others",
		} {
			c, err := Read(writeFileOfThreeDirectors(t, `bind = "192.0.2.1`, `bind = "`+bind, "[share]", header))
			if err != nil {
				t.Fatal(err)
			}
			// A restart of the share validates the selected file again.
			if c, err = c.File.Validate(); err != nil {
				t.Fatal(err)
			}
			s := c.Shares[0]
			if got := fmt.Sprintln(s.Interface, len(s.File.Share.Routes), s.Notify.ProgramByKey, len(s.Trackers), s.Trackers[0].Subject); got != want+"\n" {
				t.Errorf("%s: got %s, want %s", bind, got, want)
			}
		}
	}
}

func TestMistakeInAnotherDirectorsSectionIsRefused(t *testing.T) {
	for _, c := range []struct{ old, new, want string }{
		{`["192.0.2.2"]`, `["192.0.2.22"]`, `share.override.directors = "192.0.2.22": no such director`},
		{`["192.0.2.3", `, `["d3", `, `track.directors = "d3": no such director`},
		{`["192.0.2.1"]`, `[]`, "track.directors names no director"},
		{`directors = ["192.0.2.2"]`, "", "share.override.directors names no director"},
		{`["192.0.2.2"]`, `["192.0.2.3"]`, "twice"},
		{"100/24", "101/24", "only the words behind them may differ"},
		{"routes = []", "failback = false", "share.priorities"},
		{"routes = []", "buckets = 16", "share.override.buckets"},
	} {
		if _, err := Read(writeFileOfThreeDirectors(t, c.old, c.new)); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: got %v, want %s", c.new, err, c.want)
		}
	}
}

func TestDirectorWithoutItsAddressWaitsAndRefusesAReload(t *testing.T) {
	path := writeFileOfThreeDirectors(t, `bind = "192.0.2.1"`, `bind = "auto"`, "192.0.2.", "203.0.113.")
	c, err := Read(path)
	if err != nil || !c.AwaitsOwnAddress() || len(c.Shares[0].MissingPrerequisites) != 1 {
		t.Fatalf("%+v, %v", c, err)
	}
	if _, err := Reread(path, c.Shares); err == nil {
		t.Error("the reload is accepted")
	}
}

// An error would end saru with status 2, after which systemd does not restart it.
func TestDirectorWithoutItsAddressIsNotHeldToAnotherOnesSections(t *testing.T) {
	for _, edit := range [][]string{
		{`notify.master = "/bin/first"`, `notify.user = "only-on-the-first"`},
		{"10.7.0.0/16", "10.7.0.0/16 table only_on_the_first"},
	} {
		path := writeFileOfThreeDirectors(t, append(edit, `bind = "192.0.2.1"`, `bind = "auto"`, "192.0.2.", "203.0.113.")...)
		c, err := Read(path)
		if err != nil || !c.AwaitsOwnAddress() {
			t.Errorf("%s: %v", edit[1], err)
			continue
		}
		// With its address the first director is held to them.
		c.File.Cluster.BindAddr = "203.0.113.1"
		if _, err := c.File.Validate(); config.ExitStatus(err) != config.BadInputStatus {
			t.Errorf("%s: the first director gets %v", edit[1], err)
		}
	}
}
