package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"saru/health/checker"
	"saru/internal/checkd/settings"
	"saru/internal/seal"
	"saru/test/lib/fixture/sealtest"
)

func TestRestoredNodeEnds(t *testing.T) {
	s, key := newSite(t), seal.NewKey()
	s.writeKeys(key)
	s.addDirectors(1)
	restored, err := Open(t.Context(), Options{
		Log: slog.New(slog.DiscardHandler), Checker: checker.NewScheduler(func(checker.Result) {}),
		Settings: settings.Cluster{Listen: fmt.Sprintf("127.0.9.2:%d", s.port), Peers: []string{"127.0.9.1"}, KeyFile: s.keyFile},
	})
	must(t, err)
	defer restored.Close()
	restored.Configure(&s.config, nil)
	datagram, _ := restored.transport.sealer.Seal(nil, nil)
	_, _, _, err = s.nodes[0].transport.opener.Open(nil, sealtest.SealFromFuture(t, key, datagramKeyPurpose, datagram))
	must(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := restored.Run(ctx); !errors.Is(err, seal.ErrRestored) {
		t.Fatalf("Run = %v", err)
	}
}
