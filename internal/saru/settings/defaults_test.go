package settings

import (
	"testing"
	"time"

	"saru/test/lib/fixture/sarutest"
)

func TestModeAndFailbackFollowTheKindOfShare(t *testing.T) {
	const local = "target = 'local'\n"
	for _, c := range []struct {
		keys, mode string
		failsBack  bool
	}{
		{"", "forward", true},
		{"mode = 'single'", "single", true},
		{"full_nat = true", "single", true},
		{"[share.inside]\naddress = '192.168.6.1'", "single", true},
		{"[share.inside]\nmac = '02:00:00:00:00:01'", "flood", true},
		{local, "single", false},
		{local + "mac = '02:00:00:00:00:01'", "flood", true},
		{local + "xdp = true", "flood", true},
		{local + "mode = 'forward'", "forward", true},
		{local + "mode = 'routed'", "routed", true},
		{local + "mode = 'routed'\nprefer = ['d1']", "routed", false},
		{local + "failback = true", "single", true},
		{local + "priorities = [100]", "single", true},
		{local + "priorities = [100]\nfailback = false", "single", false},
		{local + "failback_delay = '1m'", "single", true},
		{local + "[[share.override]]\nfailback_delay = '1m'", "single", true},
	} {
		for _, header := range []string{"[share]", "[[share]]"} {
			f, err := parseFile("f", []byte(header+"\nid = 1\n"+c.keys))
			if err != nil || f.Share.Mode != c.mode || *f.Share.Failback != c.failsBack {
				t.Errorf("%s %q: mode %s, failback %t, %v", header, c.keys, f.Share.Mode, f.Share.FailsBack(), err)
			}
		}
	}
}

func TestRepeatMeansWhatItSays(t *testing.T) {
	const single, routed = "share.mode = 'single'\n", "share.mode = 'routed'\nshare.prefer = ['d1']\n"
	for text, want := range map[string]time.Duration{
		single:                                 0,
		single + "notify.repeat = '60s'":       time.Minute,
		single + "share.notify.repeat = '60s'": time.Minute,
		routed:                                 time.Minute,
		routed + "notify.repeat = '0s'":        0,
		"notify.repeat = '60s'":                0,
	} {
		if cfg, err := Read(sarutest.ConfigFile(t, text)); err != nil || cfg.Shares[0].Notify.Repeat != want {
			t.Errorf("%q does not give %v: %v", text, want, err)
		}
	}
}
