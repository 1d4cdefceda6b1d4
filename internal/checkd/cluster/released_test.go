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

// The capture has datagrams from the release's simulation of directors, one for each field and topic.
func TestReleasedDatagramsStillParse(t *testing.T) {
	var all []string
	for i, plain := range released.OpenDatagrams(t, released.Newest.Version+"/datagrams", datagramKeyPurpose) {
		var m core.Message
		if err := m.Parse(plain); err != nil {
			t.Fatalf("datagram %d: %v", i+1, err)
		}
		all = append(all, released.FieldValues(fmt.Sprint(i+1), m)...)
	}
	released.CheckOffered(t, released.Newest.Version+"/contents", all)
}

func TestReleasedGossipPingIsAnswered(t *testing.T) {
	from, to := netip.MustParseAddrPort("127.0.9.1:7944"), netip.MustParseAddrPort("127.0.9.2:7944")
	c := settings.Cluster{Listen: to.Addr().String(), Peers: []string{from.Addr().String()}, KeyFile: released.KeyFile(t)}
	released.CheckAnswersPing(t, released.Newest.Version+"/ping", from, to, func() (io.Closer, error) {
		return Open(t.Context(), Options{Log: slog.New(slog.DiscardHandler), Settings: c, Checker: checker.NewScheduler(nil)})
	})
}
