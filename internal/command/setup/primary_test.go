package setup

import (
	"os"
	"strings"
	"testing"
)

func TestPrimaryCheckWritesAPairThatFollowsThePrimary(t *testing.T) {
	const check = `psql -X "replication=true target_session_attrs=primary" -c ""`
	for name, c := range map[string]struct {
		r       Request
		refusal string
	}{
		"alone":           {r: Request{}},
		"what it implies": {r: Request{Mode: "single", Target: "local", ConvertFrom: "none"}},
		"another mode":    {Request{Mode: "auto"}, "leave the mode out"},
		"routed":          {Request{IsRouted: true}, "leave the mode out"},
		"real servers":    {Request{Servers: ListFlag{"10.9.0.21"}}, "checkd.toml"},
		"a preference":    {Request{PreferredDirectors: ListFlag{"d1"}}, "goes to the primary"},
		"a conversion":    {Request{ConvertFrom: "keepalived.conf"}, "leave out --from"},
		"a pipe":          {Request{PrimaryCheck: " | grep -q f"}, "sh -c"},
	} {
		c.r.PrimaryCheck = check + c.r.PrimaryCheck
		c.r.VirtualAddrs = ListFlag{"10.9.0.100:5432"}
		c.r.Peers = ListFlag{"10.9.0.2", "10.9.0.3"}
		files, _, err := GenerateFiles(t.Context(), newMachine(nil), c.r, nil, "/etc/saru")
		if err != nil || c.refusal != "" {
			if err == nil || c.refusal == "" || !strings.Contains(err.Error(), c.refusal) {
				t.Errorf("%s: %v, want %q", name, err, c.refusal)
			}
			continue
		}
		text := files[saruFileName]
		got := peekConversion(text)
		isTracked := len(got.trackers) == 1 && got.trackers[0].IsPrimary && got.trackers[0].Command == check
		if !isTracked || got.shares[0].Mode != "single" || files.usesIPVS() || !strings.Contains(string(text), `"3.4s"`) {
			t.Errorf("%s:\n%s", name, text)
		}
	}
}

// Imported files have no record of the flags, so only their values show that they lack the tracker.
func TestFilesWithoutTheTrackerDoNotPassForThoseOfPrimaryCheck(t *testing.T) {
	r := Request{VirtualAddrs: ListFlag{"10.9.0.100:5432"}, Peers: ListFlag{"10.9.0.2", "10.9.0.3"}, Mode: "single", Target: "local"}
	c := Command{ConfigPath: t.TempDir() + "/saru.toml"}
	m := newMachine(nil)
	present, _, err := GenerateFiles(t.Context(), m, r, nil, c.configDir())
	if err == nil {
		err = os.WriteFile(c.ConfigPath, present[saruFileName], 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	c.Request = r
	c.PrimaryCheck = "is-primary"
	if files, _, err := c.makeFiles(t.Context(), m); err != nil || len(peekConversion(files[saruFileName]).trackers) != 1 {
		t.Errorf("%v:\n%s", err, files[saruFileName])
	}
}
