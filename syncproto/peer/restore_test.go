package peer

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"saru/internal/seal"
	"saru/syncproto/peer/peertest"
	"saru/test/lib/fixture/sealtest"
)

func TestRestoredSessionEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		kr, network := parseKeys(t, keyA), peertest.New(1)
		good, _ := newTestSession(t, kr, "d1", network.Node(1))
		restored, _ := newTestSession(t, kr, "d2", network.Node(2))
		runAll(t, good)
		recent, _ := restored.sealer.Seal(nil, nil)
		future := sealtest.SealFromFuture(t, keyA, sealPurposeDatagram, recent)
		time.AfterFunc(10*time.Second, func() { network.Inject(1, future, senderAddr) })
		ctx, cancel := context.WithTimeout(t.Context(), 12*time.Second)
		defer cancel()
		if err := restored.Run(ctx); !errors.Is(err, seal.ErrRestored) {
			t.Fatalf("2 s after the restore, Run = %v", err)
		}
	})
}
