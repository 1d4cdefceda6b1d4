package owner_test

import (
	"slices"
	"strings"
	"testing"

	"saru/internal/command/configdir"
	"saru/internal/command/setup/request"
	"saru/test/lib/fixture/setuptest"
)

// Both directors often have the same state, so the state alone proves nothing.
func TestPreferenceFromAStateAloneIsNamedAsAssumed(t *testing.T) {
	for _, c := range []struct {
		lines     string
		isRunning bool
		want      string
	}{
		{lines: "state MASTER\npriority 100", isRunning: false, want: "10.9.0.2"},
		{lines: "state MASTER\npriority 100", isRunning: true, want: "10.9.0.3"},
		{lines: "state BACKUP\npriority 100", isRunning: false, want: "10.9.0.3"},
	} {
		m := setuptest.NewMachine(setuptest.FakeDisk{})
		m.RunsKeepalived = c.isRunning
		file, remarks := setuptest.ConvertKeepalived(t, m, request.Request{}, setuptest.FormatInstance("A", "10.9.0.110", c.lines))
		if shares, _ := setuptest.ParseSaruTOML(t, file); !slices.Equal(shares[0].PreferredOwners, []string{c.want}) || !strings.Contains(remarks, "it is assumed") {
			t.Errorf("%+v: %v\n%s", c, shares[0].PreferredOwners, remarks)
		}
	}
}

func TestPrimaryCheckWritesAPairThatFollowsThePrimary(t *testing.T) {
	const check = `psql -X "replication=true target_session_attrs=primary" -c ""`
	for name, c := range map[string]struct {
		r       request.Request
		refusal string
	}{
		"alone":           {r: request.Request{}},
		"what it implies": {r: request.Request{Mode: "single", Target: "local", ConvertFrom: "none"}},
		"another mode":    {r: request.Request{Mode: "forward"}, refusal: "leave the mode out"},
		"routed":          {r: request.Request{IsRouted: true}, refusal: "leave the mode out"},
		"real servers":    {r: request.Request{Servers: request.ListFlag{"10.9.0.21"}}, refusal: "checkd.toml"},
		"a preference":    {r: request.Request{PreferredDirectors: request.ListFlag{"d1"}}, refusal: "goes to the primary"},
		"a conversion":    {r: request.Request{ConvertFrom: "keepalived.conf"}, refusal: "leave out --from"},
		"a pipe":          {r: request.Request{PrimaryCheck: " | grep -q f"}, refusal: "sh -c"},
	} {
		c.r.PrimaryCheck = check + c.r.PrimaryCheck
		c.r.VirtualAddrs = request.ListFlag{"10.9.0.100:5432"}
		c.r.Peers = request.ListFlag{"10.9.0.2", "10.9.0.3"}
		files, _, err := setuptest.GenerateFiles(t.Context(), setuptest.NewMachine(nil), c.r, nil, "/etc/saru")
		if err != nil || c.refusal != "" {
			if err == nil || c.refusal == "" || !strings.Contains(err.Error(), c.refusal) {
				t.Errorf("%s: %v, want %q", name, err, c.refusal)
			}
			continue
		}
		text := files[configdir.SaruFile]
		got := configdir.Files{configdir.SaruFile: text}.PeekSections()
		isTracked := len(got.Trackers) == 1 && got.Trackers[0].IsPrimary && got.Trackers[0].Command == check
		if !isTracked || got.Shares[0].Mode != "single" || got.Shares[0].TrafficTarget != request.TargetLocal || !strings.Contains(string(text), `"3.4s"`) {
			t.Errorf("%s:\n%s", name, text)
		}
	}
}

// saru runs notify.master again after a split brain, as notify_master_rx_lower_pri did.
func TestScriptAfterASplitNeedsATaskUnlessItIsNotifyMaster(t *testing.T) {
	const again = "notify_master_rx_lower_pri /bin/claim\n"
	for lines, needsTask := range map[string]bool{
		again + "notify_master /bin/claim":   false,
		again:                                true,
		again + "notify_master /bin/promote": true,
	} {
		file, remarks := setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.FakeDisk{}), request.Request{}, setuptest.FormatInstance("A", "10.9.0.110", lines))
		if strings.Contains(file, "\nrepeat ") || strings.Contains(remarks, setuptest.TaskPrefix+"notify_master_rx_lower_pri") != needsTask {
			t.Errorf("%q gives\n%s\n%s", lines, file, remarks)
		}
	}
}
