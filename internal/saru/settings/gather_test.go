package settings

import (
	"strings"
	"testing"

	"saru/internal/config"
)

func TestParseGather(t *testing.T) {
	for text, want := range map[string]Gather{DefaultFile().Share.Gather: GatherAll, "marks": GatherMarks, " None": GatherNone} {
		if got, err := parseGather(text); got != want || err != nil {
			t.Errorf("%q: %v, %v", text, got, err)
		}
	}
	for _, text := range []string{"", "sip"} {
		if _, err := parseGather(text); config.ExitStatus(err) != config.BadInputStatus || !strings.Contains(err.Error(), `use "all", "marks" or "none"`) {
			t.Errorf("%q: %v", text, err)
		}
	}
}
