package config

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
)

func TestDefaultNodeNameTruncatesHostNameNotAddress(t *testing.T) {
	const addr = "fe80:1111:2222:3333:4444:5555:6666:7777"
	if got := DefaultNodeName(strings.Repeat("h", 64), netip.MustParseAddr(addr+"%eth0")); len(got) != maxNodeNameLen || !strings.HasSuffix(got, "h@"+addr) {
		t.Errorf("got %q", got)
	}
}

func TestMatchNodeNamePrefersClosestName(t *testing.T) {
	for _, c := range []struct{ name, among, want string }{
		{"a@10.0.0.2", "a@10.0.0.2 a@10.0.0.3", "a@10.0.0.2"},
		{"a@10.0.0.2", "a b@10.0.0.3", "a"},
		{"a", "a@10.0.0.2 b@10.0.0.3", "a@10.0.0.2"},
		{"a@10.0.0.2", "a@fd00::2 a@fd00::3 b@fd00::4", "a@fd00::2 a@fd00::3"},
		{"d2", "a@10.0.0.2 d3", "a@10.0.0.2"},
		{"d2", "d1 d2@rack", ""},
	} {
		if got := strings.Join(MatchNodeName(c.name, strings.Fields(c.among)), " "); got != c.want {
			t.Errorf("%s among %s: %q, want %q", c.name, c.among, got, c.want)
		}
	}
}

// Naming the other directors never rules out the right syncd, however the names are mixed.
func TestMatchNodeNameNeverExcludesDirectorsOwnSyncd(t *testing.T) {
	type director struct{ saru, syncd string }
	namings := func(n string) (all []director) {
		for _, host := range []string{"lb", "lb" + n} {
			for _, saru := range []string{"d" + n, host + "@10.0.0." + n} {
				for _, syncd := range []string{"d" + n, host + "@10.0.0." + n, host + "@fd00::" + n} {
					all = append(all, director{saru, syncd})
				}
			}
		}
		// No rule pairs a saru's default name with a syncd's configured one.
		return slices.DeleteFunc(all, func(d director) bool { return rankNameMatch(d.saru, d.syncd) == matchNone })
	}
	for _, b := range namings("2") {
		for _, c := range namings("3") {
			for _, d := range namings("4") {
				if got := MatchNodeName(b.saru, []string{b.syncd, c.syncd, d.syncd}, c.saru, d.saru); !slices.Contains(got, b.syncd) {
					t.Fatalf("%v beside %v and %v: got %q", b, c, d, got)
				}
			}
		}
	}
}

// The wanted director's syncd may be unknown yet. A third director's syncd must not be taken
// for it.
func TestMatchNodeNameSkipsSyncdsOfOtherDirectors(t *testing.T) {
	for _, c := range []struct{ name, third, among, want string }{
		{"b@10.0.0.3", "c@10.0.0.4", "c@10.0.0.4", ""},
		{"b@10.0.0.3", "c@10.0.0.4", "c@fd00::4", ""},
		{"b", "c", "c@10.0.0.4", ""},
		{"lb@10.0.0.3", "lb@10.0.0.4", "lb@10.0.0.4", ""},
		{"lb@10.0.0.3", "lb@10.0.0.4", "lb@10.0.0.4 renamed@10.0.0.3", "renamed@10.0.0.3"},
		{"lb@10.0.0.3", "lb@10.0.0.4", "lb@fd00::3 lb@fd00::4", "lb@fd00::3 lb@fd00::4"},
		{"b", "lb@10.0.0.4 lb@10.0.0.5", "lb@fd00::4 lb@fd00::5", ""},
	} {
		if got := strings.Join(MatchNodeName(c.name, strings.Fields(c.among), strings.Fields(c.third)...), " "); got != c.want {
			t.Errorf("%s beside %s among %s: %q, want %q", c.name, c.third, c.among, got, c.want)
		}
	}
}
