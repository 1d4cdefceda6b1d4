package probe

import (
	"reflect"
	"testing"
)

func TestReportsTravel(t *testing.T) {
	names := []string{"d1", "d2", "d3", "d4", "d5", "d6"}
	all := Report{
		Views:   map[string]View{"d1": Serves, "d2": Silent, "d3": Refuses, "d4": Unclear, "d5": Doubtful, "d6": Unserved},
		Touched: true, Reach: HearsNobody, Out: true,
	}
	for want, r := range map[string]Report{
		"0-w": {Views: map[string]View{}},
		"1to" + idOf("d1") + "s" + idOf("d2") + "x" + idOf("d3") + "r" + idOf("d4") + "u" + idOf("d5") + "d" + idOf("d6") + "n": all,
	} {
		if got := r.Text(); got != want {
			t.Errorf("%+v is %q, want %q", r, got, want)
		}
		if got, ok := ParseReport(want, names); !ok || !reflect.DeepEqual(got, r) {
			t.Errorf("%q is %+v, %v; want %+v", want, got, ok, r)
		}
	}
}

// Of other versions, and of directors that are not known, what can be read counts.
func TestOtherReports(t *testing.T) {
	names := []string{"d1", "d2"}
	for text, want := range map[string]Report{
		"9??":                             {Views: map[string]View{}},
		"2tw000000s" + idOf("d1") + "x":   {Views: map[string]View{"d1": Silent}, Touched: true, Reach: HearsOthers},
		"0tw" + idOf("d2") + "z":          {Views: map[string]View{}, Touched: true},
		"0tw" + idOf("d2") + "s" + "more": {Views: map[string]View{"d2": Serves}, Touched: true},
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
	f.Add("1tw" + idOf("d1") + "s")
	f.Fuzz(func(t *testing.T, text string) {
		r, ok := ParseReport(text, []string{"d1"})
		if again, _ := ParseReport(r.Text(), []string{"d1"}); ok && !reflect.DeepEqual(again, r) {
			t.Errorf("%q is %+v, and that %+v", text, r, again)
		}
	})
}
