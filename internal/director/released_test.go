package director

import (
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/hashicorp/memberlist"

	"saru/internal/config"
	"saru/internal/metrics"
	"saru/internal/ownership"
	"saru/internal/released"
	"saru/internal/seal"
	"saru/membership"
)

// A released key is there, and one that is left out means what it did.
func TestReleasedKeys(t *testing.T) {
	released.Keep(t, "keys", released.Defaults(t, DefaultFile()))
}

// Each line of the list sets keys to values that packaging/saru.toml of commit 78f6e5f
// names. They are still good, and have an effect.
func TestReleasedValues(t *testing.T) {
	for _, line := range released.Lines(t, "values") {
		if strings.Contains(line, "addresses =") {
			line += "\ncluster.key_file = 'KEY'" // a share has always needed one
		}
		s, err := load(t, line)
		if err == nil && reflect.DeepEqual(s.file, DefaultFile()) || err != nil && !config.IsLate(err) {
			t.Errorf("%s: %v", line, err)
		}
	}
}

func TestReleasedFields(t *testing.T) {
	var all []string
	for name, v := range map[string]any{
		"status": Status{}, "event": Event{}, "explain": Explanation{}, "buckets": Buckets{}, "weight": Weight{}, "ownership": ownership.Told{},
	} {
		all = append(all, released.Fields(t, name, v)...)
	}
	released.Keep(t, "fields", all)
}

func TestReleasedMetrics(t *testing.T) {
	var st Status
	released.Fill(&st)
	released.Keep(t, "metrics", released.Metrics(t, metrics.Handler("saru", func(s *metrics.Sink) error {
		st.scrape(s)
		return nil
	})))
}

// The list has the patterns in internal/director/http.go of commit 78f6e5f.
func TestReleasedRoutes(t *testing.T) {
	f := DefaultFile()
	s, err := f.Settings()
	if err != nil {
		t.Fatal(err)
	}
	released.Routes(t, "routes", (&daemon{settings: s, engine: &Engine{}}).handler())
}

// What a saru of commit 78f6e5f with two shares had changed on the machine when it
// crashed is undone: its files, which are as that version's lan package wrote them
// beside the control socket, are found and become one.
func TestReleasedState(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("testdata/released/run")); err != nil {
		t.Fatal(err)
	}
	changes, err := openChanges(filepath.Join(dir, "saru.sock"))
	if err != nil || len(changes.Damaged) > 0 || changes.Unnoted() != nil {
		t.Fatalf("%v, %+v", err, changes)
	}
	files, err := os.ReadDir(dir)
	if err != nil || len(files) != 1 {
		t.Fatalf("%v, %v; want one file", files, err)
	}
	text, err := os.ReadFile(filepath.Join(dir, files[0].Name()))
	if err != nil {
		t.Fatal(err)
	}
	for _, what := range []string{"10.9.0.100/32", "192.168.6.1/32", "10.9.7.0/24", "eth0/rp_filter", "eth1/arp_ignore", "eth2/arp_announce"} {
		if !strings.Contains(string(text), what) {
			t.Errorf("%s is forgotten: %s", what, text)
		}
	}
}

// A heartbeat of commit 78f6e5f, sealed by that version by a key of the bytes 0 to 31, opens.
func TestReleasedHeartbeat(t *testing.T) {
	keys, err := seal.ParseKeyring([]byte("AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="))
	if err != nil {
		t.Fatal(err)
	}
	for _, d := range released.Datagrams(t, "heartbeats") {
		plain, _, _, err := seal.NewOpener(keys, purpose).Open(nil, d)
		if err != nil {
			t.Fatal(err)
		}
		m, err := membership.Decode(plain)
		if h, is := m.(*membership.Heartbeat); err != nil || !is || h.Name != "d1" || h.State != membership.Ready || !h.Open.Has(7) {
			t.Errorf("%x is taken for %+v, %v", plain, m, err)
		}
	}
}

// What a member of commit 78f6e5f tells of itself by gossip.
func TestReleasedMember(t *testing.T) {
	g := gossipAlone()
	for _, line := range released.Lines(t, "member") {
		g.handle(t.Context(), memberlist.NodeEvent{Event: memberlist.NodeJoin, Node: &memberlist.Node{Name: "d2", Addr: []byte{10, 9, 0, 3}, Port: 7946, Meta: []byte(line)}})
	}
	want := Peer{
		Name: "d2", Addr: netip.MustParseAddrPort("10.9.0.3:7947"), Role: "director", Weight: 50, State: "ready", Version: "1", Wants: "a1", MAC: "02:00:00:00:00:01",
	}
	if got := g.members()["d2"]; got != want {
		t.Errorf("it is taken for %+v, want %+v", got, want)
	}
}
