package settings

import (
	"strings"
	"testing"
)

func TestTrackerForThePrimaryRefusesWhatContradictsIt(t *testing.T) {
	const tracker = "[[track]]\ncommand = 'is-primary'\nprimary = true\n"
	const single = "[share]\nmode = 'single'\n"
	for text, want := range map[string]string{
		tracker:                                    `set share.mode = "single"`,
		single + tracker + "effect = 'degrade'":    "remove effect",
		single + tracker + "weight = 2":            "remove effect, weight",
		single + tracker + "owner_only = true":     "and owner_only",
		single + tracker + tracker + "name = 'db'": "has such a tracker already",
	} {
		if _, err := readTrackText(t, text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %s", text, err, want)
		}
	}
	if cfg, err := readTrackText(t, single+tracker+"effect = 'close'"); err != nil || !cfg.Shares[0].FollowsPrimary() {
		t.Errorf("the key is not accepted beside the effect that it implies: %v", err)
	}
}
