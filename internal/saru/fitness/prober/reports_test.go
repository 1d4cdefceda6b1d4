package prober

import (
	"reflect"
	"strings"
	"testing"

	"saru/internal/saru/api"
)

// Storm control explains the failure of the director that found it. A stale VIP explains that
// of any director.
func TestFailureCausesAreAttributedToAffectedDirectors(t *testing.T) {
	all := map[string]reportSet{"d1": {notes: parseNotes("sv", "")}, "d2": {notes: parseNotes("?", "")}}
	for name, storm := range map[string]bool{"d1": true, "d2": false} {
		s := api.ProbeStatus{PossibleCauses: possibleFailureCauses(name, all)}
		if got := s.FailureText(); strings.Contains(got, "storm control") != storm || !strings.Contains(got, "stale VIP") {
			t.Errorf("%s: %s", name, got)
		}
	}
}

func FuzzParseReportSet(f *testing.F) {
	f.Add("0tw3fa9c1s/ f 10.9.0.2,2001:db8::2 later")
	f.Add("0tw3fa9c1s/ oFL0 10.9.0.2 =0b77d2+3fa9c1-")
	f.Add("")
	f.Fuzz(func(t *testing.T, text string) {
		b := parseReportSet(text)
		if again := parseReportSet(b.text()); len(b.sourceAddrs) > 2 || !reflect.DeepEqual(b, again) {
			t.Errorf("%q is %+v, and then %+v", text, b, again)
		}
	})
}
