package health

import (
	"strings"
	"testing"
)

func TestPatternsMatchAsInPerl(t *testing.T) {
	for _, c := range []struct{ source, matches, differs string }{
		{`^OK$`, "OK\n", "OK\nbut"},
		{`^OK$`, "OK\r\n", "NOT OK"},
		{`^(?!.*error).*OK$`, "all OK\n", "error, OK"},
		{`(?<=state: )[[:alpha:]]+`, "state: up", "state: 1"},
		{`(\d+) of \1\b`, "3 of 3", "3 of 4"},
		{`a++b\Z`, "aab", "aabc"},
		{`^\xab\xcd.{2}$`, "\xab\xcd\xc3\xa9", "\xab\xcda"},
		// Version 0.2.0 read every text as UTF-8.
		{`Dienst l.uft`, "Dienst läuft", "Dienst lauuft"},
		{`^caf\xe9$`, "café\n", "cafe"},
		{`^(?!.*l.uft nicht)`, "Dienst läuft", "Dienst läuft nicht"},
		{`^((?!gest.rt).)*$`, "Dienst läuft", "Dienst gestört"},
		{`^Dienst l.uft(?! .berlastet)`, "Dienst läuft", "Dienst läuft überlastet"},
		{`^(?!.*\xc3\xb6)`, "läuft", "gestört"},
		{`(?<!\xfc)ber`, "aber", "über"},
		{`(?<=status: )\S ok`, "status: ✓ ok", "status: ✓✓ ok"},
	} {
		p, err := CompilePattern(c.source)
		if err != nil {
			t.Fatal(err)
		}
		for text, want := range map[string]bool{c.matches: true, c.differs: false} {
			if got, err := p.Match([]byte(text)); got != want || err != nil {
				t.Errorf("/%v/ on %q: %t, %v", p, text, got, err)
			}
		}
	}
	if _, err := CompilePattern(`(?!a)(`); err == nil {
		t.Error("an error behind a look-ahead went unnoticed")
	}
}

func TestPatternBacktrackingIsBounded(t *testing.T) {
	p, err := CompilePattern(`^(a|aa)+\1$`)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := p.Match([]byte(strings.Repeat("a", 200) + "b")); err == nil {
		t.Error("the match ended without reaching a limit")
	}
}
