package local

import (
	"encoding/json"
	"strings"
	"testing"

	"saru/internal/saru/fault"
)

func TestRefusedReloadOfSyncdIsAFault(t *testing.T) {
	var st syncdStatus
	text := `{"synced": true, "warnings": ["another", "the last reload was refused, and the old configuration stays in force: unknown key"]}`
	if err := json.Unmarshal([]byte(text), &st); err != nil {
		t.Fatal(err)
	}
	all := findSyncdFaults(&st, nil, OtherDirectors{})
	if len(all) != 1 || all[0].Effect != fault.EffectWarn || !strings.HasSuffix(all[0].Message, "reload: unknown key") {
		t.Errorf("the faults are %+v", all)
	}
}
