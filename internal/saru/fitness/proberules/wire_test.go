package proberules

import (
	"reflect"
	"testing"
)

func TestReportSurvivesEncoding(t *testing.T) {
	names := []string{"d1", "d2", "d3", "d4", "d5", "d6"}
	all := Report{
		ViewByDirector:      map[string]View{"d1": ViewServing, "d2": ViewSilent, "d3": ViewRefusing, "d4": ViewUnclear, "d5": ViewDoubtful, "d6": ViewNoRealServer},
		WasACKProbeAnswered: true, LANReach: HearsNoLANHost, HasReducedShare: true,
	}
	for want, r := range map[string]Report{
		"0-w;1,0,0,0,0,4": {ViewByDirector: map[string]View{}, Services: ServiceResults{ListID: 1}, BlockedServices: 4},
		"0-w":             {ViewByDirector: map[string]View{}},
		"1to" + shortDirectorID("d1") + "s" + shortDirectorID("d2") + "x" + shortDirectorID("d3") + "r" + shortDirectorID("d4") + "u" + shortDirectorID("d5") + "d" + shortDirectorID("d6") + "n": all,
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
		"9??": {ViewByDirector: map[string]View{}},
		"2tw000000s" + shortDirectorID("d1") + "x":   {ViewByDirector: map[string]View{"d1": ViewSilent}, WasACKProbeAnswered: true, LANReach: HearsLANHosts},
		"0tw" + shortDirectorID("d2") + "z":          {ViewByDirector: map[string]View{}, WasACKProbeAnswered: true},
		"0tw" + shortDirectorID("d2") + "s" + "more": {ViewByDirector: map[string]View{"d2": ViewServing}, WasACKProbeAnswered: true},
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
	f.Add("1tw" + shortDirectorID("d1") + "s")
	f.Add("0-w;1,2,4,0,0,4")
	f.Fuzz(func(t *testing.T, text string) {
		r, ok := ParseReport(text, []string{"d1"})
		if again, _ := ParseReport(r.Text(), []string{"d1"}); ok && !reflect.DeepEqual(again, r) {
			t.Errorf("%q is %+v, and that %+v", text, r, again)
		}
	})
}
