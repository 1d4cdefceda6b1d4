package daemons

import (
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"saru/internal/daemon/control"
	"saru/internal/saru/fault"
	syncdapi "saru/internal/syncd/api"
	"saru/syncproto/peer"
)

// fetchFaults returns the faults that saru finds in a syncd that answers with status.
func fetchFaults(t *testing.T, status *syncdapi.Status) []finding {
	t.Helper()
	socket := t.TempDir() + "/s"
	listener, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server := http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { control.WriteJSON(w, status) })}
	go server.Serve(listener)
	defer server.Close()
	st, err := (&SyncdMonitor{client: control.NewClient(socket)}).fetchStatus(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return findSyncdFaults(st, []netip.Prefix{netip.MustParsePrefix("10.9.0.100/32")}, OtherDirectors{})
}

func TestFieldsOfTodayAndSentencesOfReleasesGiveTheSameFaults(t *testing.T) {
	for name, status := range map[string]*syncdapi.Status{
		"today": {
			Synced: true, DegradedReason: "in any words", IsLoopbackBlocked: true, ReloadError: "unknown key",
			Peers: []peer.PeerStatus{{Name: "d2", State: "up", OnlyThere: []string{"10.9.0.100:53/udp"}}},
		},
		"released": {
			Synced: true, DegradedReason: "capture: inject: 1 datagrams to 224.0.0.81:8848 did not arrive over lo within 200ms; let no firewall drop them",
			Warnings: []string{"another", "the last reload was refused, and the old configuration stays in force: unknown key"},
			Peers: []peer.PeerStatus{{Name: "d2", State: "up", Drift: []string{
				"10.9.0.100:25/tcp: only here", "10.9.0.100:53/udp: only on d2", "10.9.0.100:80/tcp to 10.9.0.21:80: only on d2", "and 3 more",
			}}},
		},
	} {
		all := fetchFaults(t, status)
		if len(all) != 3 {
			t.Fatalf("%s: the faults are %+v", name, all)
		}
		if !strings.Contains(all[0].Message, "UDP port 8848 on lo") {
			t.Errorf("%s: the blocked loopback is %+v", name, all[0])
		}
		if all[1].Effect() != fault.EffectWarn || !strings.HasSuffix(all[1].Message, "reload: unknown key") {
			t.Errorf("%s: the refusal is %+v", name, all[1])
		}
		if all[2].Impact != "its clients of udp 10.9.0.100:53 get no answer" {
			t.Errorf("%s: the lacked service is %+v", name, all[2])
		}
	}
}
