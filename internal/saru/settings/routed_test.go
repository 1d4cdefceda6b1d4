package settings

import (
	"strings"
	"testing"
	"time"

	"saru/internal/config"
	"saru/membership"
	"saru/test/lib/fixture/sarutest"
)

func readRouted(t *testing.T, text string) (*Config, error) {
	return Read(sarutest.ConfigFile(t, "cluster = { bind = '127.0.0.2', key_file = 'KEY' }\n"+strings.ReplaceAll(text, "; ", "\n")))
}

const routedKeys = "mode = 'routed'; addresses = ['192.0.2.10', '2001:db8::10', '198.51.100.0/24']; "

func TestRoutedShareHasTheSameDefaultsInBothForms(t *testing.T) {
	for _, header := range []string{"[share]; ", "[[share]]; "} {
		c, err := readRouted(t, header+routedKeys+"prefer = ['d1']; [share.route]; linger = '0s'; [control]; metrics = 'auto'")
		if err != nil {
			t.Fatal(err)
		}
		s := c.Shares[0]
		if want := (Route{Hold: 10 * time.Second, LastResort: true}); s.Route != want {
			t.Errorf("%s route %+v, want %+v", header, s.Route, want)
		}
		if !s.ElectsOwner() || s.RoutersHashAddresses() || s.Notify.Repeat != time.Minute || s.MetricsAddr != "127.0.0.2:9646" {
			t.Errorf("%s wrong settings: %+v", header, s)
		}
	}
}

func TestKeyThatDoesNotFitModeRoutedIsRefused(t *testing.T) {
	for keys, want := range map[string]string{
		routedKeys + "interface = 'eth0'":         "share.interface",
		routedKeys + "mac = '02:00:00:00:00:01'":  "share.mac",
		routedKeys + "backend = 'bpf'":            "share.backend",
		routedKeys + "inside.interface = 'eth1'":  "LVS-NAT",
		routedKeys + "local = 'owner'":            "share.local",
		routedKeys + "failback = false":           "share.prefer",
		routedKeys + "route.hold = '2s'":          "share.route.hold",
		routedKeys + "route.hold = '0s'":          "share.route.hold",
		routedKeys + "route.hold = '3500ms'":      "share.route.hold",
		routedKeys + "route.linger = '1h'":        "share.route.linger",
		routedKeys + "notify.repeat = '5s'":       "share.notify.repeat",
		routedKeys + "[notify]; repeat = '5s'":    "share.prefer",
		routedKeys + "[notify]; repeat = '100ms'": "1s to 24h",
		"route.last_resort = false":               "share.route",
	} {
		for _, header := range []string{"[share]; ", "[[share]]; "} {
			if _, err := readRouted(t, header+keys); err == nil || config.ExitStatus(err) != 2 || !strings.Contains(err.Error(), want) {
				t.Errorf("%s%s: %v, want %q", header, keys, err, want)
			}
		}
	}
}

func TestWarningsFitModeRouted(t *testing.T) {
	const master = "[notify]; master = '/bin/true'"
	for keys, want := range map[string]string{
		master:                        "set share.prefer",
		"prefer = ['d1']; " + master:  "",
		"[notify]; run = '/bin/true'": "",
	} {
		c, err := readRouted(t, "[share]; "+routedKeys+keys)
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(c.Shares[0].Warnings(), "\n"); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s: warnings %q, want %q", keys, got, want)
		}
	}
	twoVoters := Share{Mode: ModeRouted}
	twoVoters.Voters = make([]membership.NodeID, 2)
	if got := twoVoters.quorumWarning(); !strings.Contains(got, "no director is elected") {
		t.Errorf("routed directors forward without a quorum, but the warning is %q", got)
	}
}
