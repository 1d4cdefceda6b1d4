package loader

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"
	"unicode/utf16"

	"saru/health"
)

var update = flag.Bool("update", false, "rewrite testdata/*.golden")

var samples = map[string]string{FormatTOML: "checkd.toml", FormatLdirectord: "ldirectord.cf", FormatKeepalived: "keepalived.conf", FormatMon: "mon.cf"}

// hosts is the only resolver that the tests use.
type hosts map[string]string

func (h hosts) LookupNetIP(_ context.Context, network, name string) (all []netip.Addr, _ error) {
	for s := range strings.FieldsSeq(h[name]) {
		if a := netip.MustParseAddr(s); a.Is6() == (network == "ip6") {
			all = append(all, a)
		}
	}
	if all == nil {
		return nil, errors.New("no such host")
	}
	return all, nil
}

var knownHosts = hosts{
	"web_01": "10.1.0.1", "pool": "10.1.0.9 10.1.0.3 2001:db8::3",
	"sql01": "10.1.0.1", "sql03": "10.1.0.3",
}

// load loads text as the file "f". others are pairs of a name and a text.
func load(format, text string, others ...string) (*LoadedConfig, error) {
	files := fstest.MapFS{"f": {Data: []byte(text)}}
	for pair := range slices.Chunk(others, 2) {
		files[pair[0]] = &fstest.MapFile{Data: []byte(pair[1])}
	}
	l := Loader{Files: files, Resolver: knownHosts, Format: format, KeepalivedID: "one"}
	return l.Load(context.Background(), "f")
}

func mustLoad(t testing.TB, text string, others ...string) *LoadedConfig {
	t.Helper()
	r, err := load("", text, others...)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func read(t testing.TB, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func table(r *LoadedConfig, status health.Status) health.Table {
	return r.Table(health.Assume(status), time.Unix(1e9, 0))
}

func tables(up, down health.Table) string {
	return fmt.Sprintf("# every real server passes its check\n%v\n# none passes\n%v", up, down)
}

// roundTripTOML returns r as TOML, and verifies that this loads to the same settings.
func roundTripTOML(t *testing.T, r *LoadedConfig) string {
	t.Helper()
	text, err := r.File.EncodeTOML(r.Remarks)
	if err != nil {
		t.Fatal(err)
	}
	again, err := load(FormatTOML, string(text))
	if err != nil {
		t.Fatalf("%v in:\n%s", err, text)
	}
	dump := func(r *LoadedConfig) string {
		b, err := json.Marshal(r.Settings)
		if err != nil {
			t.Fatal(err)
		}
		return strings.ReplaceAll(string(b), "[]", "null")
	}
	if dump(r) != dump(again) {
		t.Fatalf("the settings differ after importing as:\n%s", text)
	}
	return string(text)
}

func TestSamplesMatchTheirGoldenFiles(t *testing.T) {
	for _, name := range samples {
		t.Run(name, func(t *testing.T) {
			r := mustLoad(t, read(t, "testdata/"+name))
			got := roundTripTOML(t, r) + "\n" + tables(table(r, health.Up), table(r, health.Down)) + "\n# probes\n"
			for _, p := range r.Probes {
				got += fmt.Sprintf("%x %s %v\n", p.ID[:4], p.Check.Name, p.Target)
			}
			golden := "testdata/" + name + ".golden"
			if *update {
				if err := os.WriteFile(golden, []byte(got), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			if got != read(t, golden) {
				t.Errorf("differs from %s:\n%s", golden, got)
			}
		})
	}
}

func TestEncodingAndLineEndsDoNotChangeTheSettings(t *testing.T) {
	for _, name := range samples {
		text := read(t, "testdata/"+name)
		want := roundTripTOML(t, mustLoad(t, text))
		var wide []byte
		for _, unit := range utf16.Encode([]rune("\ufeff" + text)) {
			wide = append(wide, byte(unit), byte(unit>>8))
		}
		for form, saved := range map[string]string{
			"Windows":         "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n"),
			"UTF-16":          string(wide),
			"trailing blanks": strings.ReplaceAll(text, "\n", " \t\n"),
			"no last newline": strings.TrimSpace(text),
		} {
			if got := roundTripTOML(t, mustLoad(t, saved)); got != want {
				t.Errorf("%s, %s:\n%s", name, form, got)
			}
		}
	}
}

func TestExampleInTheManualLoadsWithoutRemarks(t *testing.T) {
	example := regexp.MustCompile("(?s)```toml\n(.*?)```").FindStringSubmatch(read(t, "../../../docs/checks.md"))
	if r := mustLoad(t, example[1]); len(r.Remarks) > 0 {
		t.Error(r.Remarks)
	}
}

func TestHostNamesResolveToTheirLowestAddress(t *testing.T) {
	r := mustLoad(t, "virtual=pool:80\n\treal=web_01->pool gate\nvirtual6=pool:80\n\treal6=pool gate")
	got := regexp.MustCompile(`\S+:80`).FindAllString(table(r, health.Up).String(), -1)
	if want := "10.1.0.3:80 10.1.0.1:80 10.1.0.2:80 10.1.0.3:80 [2001:db8::3]:80 [2001:db8::3]:80"; strings.Join(got, " ") != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestIncludedFilesAreLoaded(t *testing.T) {
	const virtual = "virtual_server fwmark 1 {\ninclude reals\n}"
	r := mustLoad(t, "include d/*.conf", "d/a.conf", virtual, "d/.old.conf", virtual, "d/reals", "real_server 10.0.0.1 {\n}")
	if len(r.Services) != 1 || len(r.Services[0].Servers) != 1 {
		t.Errorf("keepalived's includes give %+v", r.Services)
	}
	const own = "ldirectord = 'old.cf'\n[[service]]\nmark = 1"
	r = mustLoad(t, own, "old.cf", "virtual=2")
	if roundTripTOML(t, r); len(r.Services) != 2 {
		t.Errorf("TOML with ldirectord.cf gives %+v", r.Services)
	}
	if _, err := load("", own, "old.cf", "virtual=1"); err == nil || !strings.Contains(err.Error(), "old.cf:1: service FWM 1 is already defined at f:3") {
		t.Errorf("a service in both files gives %v", err)
	}
}

func TestServicesShareEqualChecksOfAServer(t *testing.T) {
	for check, want := range map[string]int{
		"connect = {}":           20,
		"connect = {}\nport = 1": 10,
		"ping = {}":              10,
		"connect = {}\nport = 1\naddress = '10.0.0.1'":       1,
		"program = { run = 'x', convention = 'ldirectord' }": 100,
	} {
		r := mustLoad(t, "[[service]]\nlisten = ['10.0.0.1-5:80', '10.0.0.1-5:81']\nservers = '10.0.1.1-10'\ncheck = 'c'\n[check.c]\n"+check)
		if len(r.Probes) != want {
			t.Errorf("%q gives %d checks, want %d", check, len(r.Probes), want)
		}
	}
}

func TestOnlyAChangedCheckLosesItsVerdicts(t *testing.T) {
	text := read(t, "testdata/checkd.toml")
	id := func(from, to string) health.TargetCheckID {
		return mustLoad(t, strings.ReplaceAll(text, from, to)).Probes[0].ID
	}
	old := id("", "")
	if id("web", "www") != old || id("weight=2", "weight=3") != old {
		t.Error("a name or a weight changes the check's ID")
	}
	if id("8443", "443") == old || id("/health", "/") == old || id("verify = true", "") == old {
		t.Error("a changed check keeps its ID")
	}
}

func TestLdirectordServicesMapToCheckKinds(t *testing.T) {
	const head = "virtual=10.0.0.1:1\n\treal=10.0.0.2:1 gate\n\tlogin=\"a\"\n\tsecret=\"b\"\n\t"
	kinds := map[string]string{
		"service=simpletcp": "tcp", "service=simpletcp\n\tprotocol=udp": "udp", "checktype=ping": "ping",
		"checktype=connect": "connect", "checktype=connect\n\tprotocol=udp": "ping", "checktype=external-perl": "program",
	}
	for kind := range strings.FieldsSeq("dns ftp http https http_proxy imap imaps ldap ldaps mysql nntp oracle pgsql pop pops radius sip smtp submission") {
		kinds["service="+kind] = kind
	}
	for lines, want := range kinds {
		r := mustLoad(t, head+lines)
		if roundTripTOML(t, r); r.Probes[0].Check.Kind != want {
			t.Errorf("%q gives %s, want %s", lines, r.Probes[0].Check.Kind, want)
		}
	}
}
