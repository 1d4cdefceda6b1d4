package probe

import (
	"reflect"
	"testing"
)

func TestReportSurvivesEncoding(t *testing.T) {
	names := []string{"d1", "d2", "d3", "d4", "d5", "d6"}
	all := Report{
		Views:       map[string]View{"d1": Serving, "d2": Silent, "d3": Refusing, "d4": Unclear, "d5": Doubtful, "d6": NoRealServer},
		ACKAnswered: true, Reach: HearsNobody, ShareReduced: true,
	}
	for want, r := range map[string]Report{
		"0-w": {Views: map[string]View{}},
		"1to" + shortID("d1") + "s" + shortID("d2") + "x" + shortID("d3") + "r" + shortID("d4") + "u" + shortID("d5") + "d" + shortID("d6") + "n": all,
	} {
		if got := r.Text(); got != want {
			t.Errorf("%+v is %q, want %q", r, got, want)
		}
		if got, ok := ParseReport(want, names); !ok || !reflect.DeepEqual(got, r) {
			t.Errorf("%q is %+v, %v; want %+v", want, got, ok, r)
		}
	}
}

// The readable part of a report counts, even if it is from another version or names unknown
// directors.
func TestParseReportSkipsUnknownParts(t *testing.T) {
	names := []string{"d1", "d2"}
	for text, want := range map[string]Report{
		"9??":                                {Views: map[string]View{}},
		"2tw000000s" + shortID("d1") + "x":   {Views: map[string]View{"d1": Silent}, ACKAnswered: true, Reach: HearsOthers},
		"0tw" + shortID("d2") + "z":          {Views: map[string]View{}, ACKAnswered: true},
		"0tw" + shortID("d2") + "s" + "more": {Views: map[string]View{"d2": Serving}, ACKAnswered: true},
	} {
		if got, ok := ParseReport(text, names); !ok || !reflect.DeepEqual(got, want) {
			t.Errorf("%q is %+v, %v; want %+v", text, got, ok, want)
		}
	}
	for _, text := range []string{"", "1t"} {
		if _, ok := ParseReport(text, names); ok {
			t.Errorf("%q is taken for a report", text)
		}
	}
}

func FuzzParseReport(f *testing.F) {
	f.Add("1tw" + shortID("d1") + "s")
	f.Fuzz(func(t *testing.T, text string) {
		r, ok := ParseReport(text, []string{"d1"})
		if again, _ := ParseReport(r.Text(), []string{"d1"}); ok && !reflect.DeepEqual(again, r) {
			t.Errorf("%q is %+v, and that %+v", text, r, again)
		}
	})
}
