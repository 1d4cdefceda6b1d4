package perlre

import (
	"bytes"
	"errors"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/dlclark/regexp2/v2"
)

// examples has patterns with a text that matches and one that does not. Perl confirms them
// in TestExamplesAgreeWithPerl.
var examples = []struct {
	source, matches, differs string
	linear                   bool
}{
	{`^\xab\xcd\x81`, "\xab\xcd\x81\x80", "«Í\u0081", true},
	{`^.{4}$`, "\x00\xc3\xa9\x01", "äöüß", true},
	{`(?i)^\xe4[\x7f-\xff]`, "\xe4\xff", "\xc4k", true},
	{`^\0\101\o{102}\cc\e\x7`, "\x00AB\x03\x1b\x07", "0", true},
	{`status:\hok`, "status: ok", "status:hok", true},
	{`status: \Kok`, "status: ok", "status: Kok", true},
	{`^\N+ok`, "all ok", "N\nok", true},
	{`^a{,3}b{ 1, 2 }$`, "aab", "a{,3}b", true},
	{`OK\R`, "OK\r\n", "OKR", true},
	{`a\sb\v`, "a\vb\n", "a b ", true},
	{`^OK\Z`, "OK\n", "OK\n\n", true},
	{`(^|,)up(,|$)`, "a,up\n", "a,up\nb", true},
	{`(?m)^OK$`, "a\nOK\nb", "a OK", true},
	{`(?x) a \  b  # comment`, "a b", "ab", true},
	{`[a-z-[aeiou]]`, "e]", "b", true},
	{`(?i)größe: [ä€]`, "GRÖßE: Ä", "größe: ö", true},
	{`^\p{Greek}\x{20ac}.$`, "α€ü", "a€ü", true},
	{`(\d+) of \g1`, "3 of 3", "3 of g1", false},
	{`(?<a>x)(y)\1\g{-1}\k<a>`, "xyxyx", "xyyyx", false},
	{`^(<)?a(?(1)>)$`, "<a>", "<a", false},
	{`^(?!.*down$)`, "up\n", "down\n", false},
	{`(?m)^$`, "a\n\nb", "a\n", false},
	{`^\R{2}x`, "\r\n\nx", "\r\nx", false},
	{`^(?>a+|b){2}$|^(?:c{1,2}+){2}$`, "ccc", "cc", false},
	{`(?=a)a\b`, "a\xe4", "ab", false},
}

func mustCompile(t testing.TB, source string) *Regexp {
	t.Helper()
	re, err := Compile(source)
	if err != nil {
		t.Fatalf("/%s/: %v", source, err)
	}
	return re
}

func TestExamplesMatchOnTheExpectedEngine(t *testing.T) {
	for _, c := range examples {
		re := mustCompile(t, c.source)
		if linear := re.linearEngine != nil; linear != c.linear || re.Remark() != "" {
			t.Errorf("/%s/: linear = %t, remark %q", c.source, linear, re.Remark())
		}
		for text, want := range map[string]bool{c.matches: true, c.differs: false} {
			if got, err := re.Match([]byte(text)); got != want || err != nil {
				t.Errorf("/%s/ on %q: %t, %v", c.source, text, got, err)
			}
		}
	}
}

func TestIntendedExtensionsOfPerlMatch(t *testing.T) {
	for source, text := range map[string]string{
		`^OK$`: "OK\r\n", `(?m)^OK$`: "a\nOK\r\n", `^(?=OK$)`: "OK\r\n",
		`größe`:           "gr\xf6\xdfe",
		`^\Qa.b\E+$`:      "a.bb", // Perl reads \Q only in its own source text
		`(?U)^(?>a+)ab\z`: "aab",
	} {
		if found, err := mustCompile(t, source).Match([]byte(text)); !found {
			t.Errorf("/%s/ does not match %q; error: %v", source, text, err)
		}
	}
}

func TestOnlyEncodingSensitivePatternsGetUTF8Variant(t *testing.T) {
	for source, want := range map[string]bool{
		`error`: false, `(?i)error.*\d`: false, `<b>[^<]+</b>\S*`: false, `ä.`: false,
		`a.b`: true, `(a|[^b]{2})`: true, `a\W?b`: true, `\xe9+`: true, `a\hb`: true,
	} {
		if twice := mustCompile(t, source).utf8Variant != nil; twice != want {
			t.Errorf("/%s/: %t", source, twice)
		}
	}
}

func TestUntranslatablePatternsGiveErrorOrWarning(t *testing.T) {
	for source, want := range map[string]string{
		`a\X`: `\X`, `\y$`: `\y`, `\N{DIGIT ONE}`: `\N`, `\b{wb}`: `\b{`, `\u0041`: `\u`, `(?<a>x)(?<-a>y)`: `(?<`,
	} {
		if remark := mustCompile(t, source).Remark(); !strings.Contains(remark, want) {
			t.Errorf("/%s/ has the remark %q", source, remark)
		}
	}
	if found, _ := mustCompile(t, `\y$`).Match([]byte("y\n")); !found {
		t.Error("a pattern with a remark lost the meaning that it had in 0.2.0")
	}
	for _, source := range []string{`(a(?1)?b)`, `(?|(a)|(b))`, `a(*FAIL)`, `(?{1})`, `(`, `)`, `[a`, `a**`, `\2`, `[b-a]`, `\`} {
		if _, err := Compile(source); err == nil {
			t.Errorf("/%s/ was accepted", source)
		}
	}
}

// This is the usual way to say in ldirectord that a page must not contain a word.
func TestLookAheadWorksOnLargestCheckedPage(t *testing.T) {
	re := mustCompile(t, `(?s)^((?!error).)*$`)
	re.shortTextBacktracker.MatchTimeout, re.longTextBacktracker().MatchTimeout = regexp2.DefaultMatchTimeout, regexp2.DefaultMatchTimeout // the machine may be busy
	for _, size := range []int{maxShortTextBytes, 1 << 20} {
		page := []byte(strings.Repeat("all is working.\n", size/16))
		if found, err := re.Match(page); !found {
			t.Errorf("a good page of %d bytes fails: %v", size, err)
		}
		copy(page[size-10:], "error")
		if found, err := re.Match(page); found || err != nil {
			t.Errorf("a bad page of %d bytes: %t, %v", size, found, err)
		}
	}
}

// FuzzCompile demands that every pattern that 0.2.0 accepted still compiles.
func FuzzCompile(f *testing.F) {
	for _, c := range examples {
		f.Add(c.source, []byte(c.matches))
	}
	f.Fuzz(func(t *testing.T, source string, text []byte) {
		re, err := Compile(source)
		if err == nil {
			_, _ = re.Match(text)
			return
		}
		_, linearErr := regexp.Compile(source)
		if _, backtrackingErr := regexp2.Compile(source, regexp2.RE2); linearErr == nil || backtrackingErr == nil {
			t.Errorf("/%s/ is refused: %v", source, err)
		}
	})
}

func BenchmarkMatch(b *testing.B) {
	page := []byte(strings.Repeat("alles läuft ok\n", 1<<16))
	for name, source := range map[string]string{"literal": `error`, "class": `error.*\d`, "look-ahead": `(?s)^((?!error).)*$`} {
		b.Run(name, func(b *testing.B) {
			re := mustCompile(b, source)
			b.SetBytes(int64(len(page)))
			b.ReportAllocs()
			for b.Loop() {
				if _, err := re.Match(page); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// Each of these matches takes its whole time limit, so the last one would wait for ten seconds.
func TestSlowPatternGetsErrBusyAndDoesNotBlockOthers(t *testing.T) {
	slow, other := mustCompile(t, `^(?=a)(a|aa)+\1b`), mustCompile(t, `^(?!b)`)
	other.longTextBacktracker().MatchTimeout = time.Hour // The machine may be busy.
	page := bytes.Repeat([]byte("a"), maxShortTextBytes+1)
	errs := make([]error, 6)
	var wg sync.WaitGroup
	for i := range errs {
		wg.Go(func() { _, errs[i] = slow.Match(page) })
	}
	time.Sleep(longTextMatchTimeout / 10)
	if found, err := other.Match(page); !found {
		t.Errorf("another pattern gets no match, and the error %v", err)
	}
	if wg.Wait(); !errors.Is(errors.Join(errs...), ErrBusy) {
		t.Error("all matches waited for their turn")
	}
}
