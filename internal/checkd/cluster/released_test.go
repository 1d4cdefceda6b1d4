package cluster

import (
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"testing"

	"saru/health/checker"
	"saru/internal/checkd/cluster/core"
	"saru/internal/checkd/settings"
	"saru/test/lib/need"
	"saru/test/lib/released"
)

// Directors of this version and of the newest release are one cluster.
func TestClusterWorksWithReleasedNodes(t *testing.T) {
	need.RealTime(t, "peers time out")
	released.RunMixedVersionTest(t, "released")
}

// The capture has one datagram of each size that a director of 0.2.0 sent to another while
// a server failed and came back, and while it drained one, forced a verdict and wrote a note.
// That of 0.3.0 has one for each kind of item, with maintenance, endpoints and counts of connections.
// That of 0.4.0 also has a leaving server. That of 0.5.0 has the same kinds of item, but no note.
func TestReleasedDatagramsStillParse(t *testing.T) {
	released.Since(released.V020).ForEach(t, parseReleasedDatagrams)
}

func parseReleasedDatagrams(t *testing.T, r released.Release) {
	var all []string
	for i, plain := range released.OpenDatagrams(t, r.Version+"/datagrams", datagramKeyPurpose) {
		var m core.Message
		if err := m.Parse(plain); err != nil {
			t.Fatalf("datagram %d: %v", i+1, err)
		}
		all = append(all, released.FieldValues(fmt.Sprint(i+1), m)...)
	}
	released.CheckOffered(t, r.Version+"/contents", all)
}

func TestReleasedGossipPingIsAnswered(t *testing.T) {
	released.Since(released.V020).ForEach(t, checkReleasedPing)
}

func checkReleasedPing(t *testing.T, r released.Release) {
	from, to := netip.MustParseAddrPort("127.0.9.1:7944"), netip.MustParseAddrPort("127.0.9.2:7944")
	c := settings.Cluster{Listen: to.Addr().String(), Peers: []string{from.Addr().String()}, KeyFile: released.KeyFile(t)}
	released.CheckAnswersPing(t, r.Version+"/ping", from, to, func() (io.Closer, error) {
		return Open(t.Context(), Options{Log: slog.New(slog.DiscardHandler), Settings: c, Checker: checker.NewScheduler(nil)})
	})
}
