package config

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/pelletier/go-toml/v2"
)

func TestShareWithSharedMACAndNoModeFloods(t *testing.T) {
	for text, want := range map[string][]string{
		"[share]\nmac = '02:00:00:00:00:01'":                                {"flood"},
		"\ufeff[Share] # x\r\n  id = 1\r\n  MAC = 'm'":                      {"flood"},
		"share . \"id\" = 1\nshare.mac = 'm'":                               {"flood"},
		"share = {id = 1, mac = 'm'}":                                       {"flood"},
		"share = [{id = 1}, {inside = {mac = 'm'}}]":                        {"", "flood"},
		"[share]\nid = 1\n[timing]\n[share.inside]\nmac = 'm'":              {"flood"},
		"[share]\nxdp = true":                                               {"flood"},
		"[share]\nxdp = true\nmac = 'm'":                                    {"flood"},
		"[[share]]\nmac = 'm'\n[[share]]\nid = 2\n[[share]]\nmac = 'n'":     {"flood", "", "flood"},
		"[[share]]\nid = 1\n[[share]]\nid = 2\n[share.inside]\nmac = 'm'":   {"", "flood"},
		"[share]\nmac = 'm'\nMode = 'forward'":                              {"forward"},
		"[share]\nmac = ''\nxdp = false":                                    {""},
		"[share]\n# mac = 'm'\nrules = ['''\nmac = 'm'\n''']\n[x]\nmac = 1": {""},
	} {
		var got []string
		for _, s := range PeekShares[struct{ Mode string }]([]byte(text)) {
			got = append(got, s.Mode)
		}
		m := Migrate([]byte(text))
		if !slices.Equal(got, want) || len(m.Notes) != strings.Count(fmt.Sprint(want), "flood") {
			t.Errorf("%q has the modes %q, want %q; the notes are %q", text, got, want, m.Notes)
		}
	}
}

func TestModeAutoIsForwardAndKeepsItsSharedMAC(t *testing.T) {
	for text, want := range map[string]string{
		"[share]\nmode = 'auto'":                                  "[{forward 02:00:5e:00:01:01}]",
		"[share]\nmac = ''\nMode = \"auto\"\nid = 0x10":           "[{forward 02:00:5e:00:01:10}]",
		"[share]\nmac = 'm'\nmode = 'auto'":                       "[{forward m}]",
		"share = [{mode = 'auto', id = 200}, {mode = 'forward'}]": "[{forward 02:00:5e:00:01:c8} {forward }]",
		"[share]\nbackend = 'auto'\ninterface = 'auto'":           "[{ }]",
	} {
		if got := fmt.Sprint(PeekShares[struct{ Mode, MAC string }]([]byte(text))); got != want {
			t.Errorf("%q is read as %s, want %s", text, got, want)
		}
	}
}

func TestErrorsAndNotesHaveTheLinesOfTheFile(t *testing.T) {
	var f struct {
		Share []struct {
			Mode, MAC string
			Delay     Duration
		}
	}
	lines := []string{"[[share]]", "", "mac = 'm'", "", "[[share]]", "", "mac = 'n'", ""}
	for _, mistake := range []string{"typo = 1", "delay = []", "delay = 5", "delay = true", "delay 5", "# \xff"} {
		for _, i := range []int{1, 3, 5, 7} {
			wrong := slices.Clone(lines)
			wrong[i] = mistake
			if err := Parse("f", strings.Join(wrong, "\n"), &f); !strings.HasPrefix(fmt.Sprint(err), fmt.Sprintf("f:%d:", i+1)) {
				t.Errorf("%q in line %d gives %v", mistake, i+1, err)
			}
		}
	}
	const note = `: share.mode is read as "flood", because the share sets a shared mac; write that into the file`
	if got := Migrate([]byte(strings.Join(lines, "\n"))).Notes; !slices.Equal(got, []string{"line 3" + note, "line 7" + note}) {
		t.Errorf("the notes are %q", got)
	}
}

func TestRuleReplacesAValueInAnySection(t *testing.T) {
	rules := []rule{{section: "service.alert", key: "on", value: always(`"new"`), applies: func(s *section) bool { return s.has("on") }}}
	for _, old := range []string{`'old'`, `"o\u006cd"`, "true", "12", "1.5"} {
		const format = "on = 1\n[[service]]\nalert.on = %s # x\n[[service]]\n[[service.alert]]\non = %[1]s\n"
		if got := applyRules(fmt.Appendf(nil, format, old), rules); string(got.Text) != fmt.Sprintf(format, `"new"`) {
			t.Errorf("%s gives %q", old, got.Text)
		}
	}
}

func FuzzMigrationKeepsTOMLValid(f *testing.F) {
	for _, text := range []string{"[share]\nmac = 'm'", "share = [{inside.mac = 'm', id = 1}]", "share.xdp = true\n[share.mode]", "share.mode = 'auto'"} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		m := Migrate(text)
		if len(m.Notes) == 0 {
			return
		}
		isValid := func(text []byte) bool { return toml.Unmarshal(text, new(map[string]any)) == nil }
		if isValid(NormalizeText(text)) != isValid(m.Text) || len(Migrate(m.Text).Notes) > 0 {
			t.Errorf("%q became %q", text, m.Text)
		}
	})
}
