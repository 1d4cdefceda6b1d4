package iproute

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

func TestMistakesAreNamed(t *testing.T) {
	address := func(text string) error { _, err := ParseAddress(text); return err }
	route := func(text string) error { _, err := ParseRoute(text); return err }
	rule := func(text string) error { _, err := ParseRule(text); return err }
	for _, c := range []struct {
		parse      func(string) error
		text, want string
	}{
		{address, "", "must begin with an address"},
		{address, "dev eth0", "must begin with an address"},
		{address, "10.9.0.100/24 dev", "dev needs a value"},
		{address, "10.9.0.100/24 autojoin", `"autojoin" is not supported; use brd, broadcast, dev,`},
		{address, "10.9.0.100 label eth0:much-too-long", "at most 15 bytes"},
		{address, "10.9.0.100 peer 2001:db8::1", "IPv4 and IPv6 are mixed"},
		{address, "2001:db8::1 label eth0:1", "has no label"},
		{address, "2001:db8::1 preferred_lft 30", "use 0 or forever"},
		{route, "via 10.9.0.1", "no destination"},
		{route, "10.9.7.0/24", "leads nowhere"},
		{route, "10.9.7.0/24 10.9.8.0/24 dev eth0", `"10.9.8.0/24" is not supported`},
		{route, "10.9.7.0/24 via 2001:db8::1", "IPv4 and IPv6 are mixed"},
		{route, "10.9.7.0/24 dev eth0 table no-such-table", `table "no-such-table" is not in`},
		{route, "10.9.7.0/24 dev eth0 metric -1", "use a number from 0 to"},
		{route, "blackhole 10.9.7.0/24 dev eth0", "has no via and no dev"},
		{rule, "from 10.9.0.100", "has no effect"},
		{rule, "from here table 2", `from "here": not a network`},
		{rule, "inet6 from 10.9.0.100 table 2", "IPv4 and IPv6 are mixed"},
	} {
		if err := c.parse(c.text); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q: got %v, want %q", c.text, err, c.want)
		}
	}
}

func TestTableNamesComeFromTheFilesOfIP(t *testing.T) {
	path := filepath.Join(t.TempDir(), "rt_tables")
	if err := os.WriteFile(path, []byte("# 1 uplink\n255\tlocal\n0x10 uplink # the second provider\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	defer func(old []string) { tableFilePatterns = old }(tableFilePatterns)
	tableFilePatterns = []string{path}
	if rule, err := ParseRule("lookup uplink"); err != nil || rule.Table != 16 {
		t.Errorf("got table %d and %v, want 16", rule.Table, err)
	}
}

// The state file relies on this: the text of an entry parses to the same entry.
func FuzzTextOfEntryParsesToSameEntry(f *testing.F) {
	for _, c := range kernelCases {
		f.Add(c.text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		checkRoundTrip(t, text, ParseAddress)
		checkRoundTrip(t, text, ParseRoute)
		checkRoundTrip(t, text, ParseRule)
	})
}

func checkRoundTrip[T Entry](t *testing.T, text string, parse func(string) (T, error)) {
	first, err := parse(text)
	if err != nil {
		return
	}
	if second, err := parse(first.String()); err != nil || !reflect.DeepEqual(first, second) {
		t.Errorf("%q is %#v, and its text is %#v: %v", text, first, second, err)
	}
}
