package peer

import (
	"context"
	"log/slog"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"saru/conntable"
	"saru/internal/seal"
	"saru/syncproto/peer/peertest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func parseKeys(t testing.TB, line string) *seal.Keyring {
	t.Helper()
	kr, err := seal.ParseKeyring([]byte(line))
	if err != nil {
		t.Fatal(err)
	}
	return kr
}

const (
	keyA = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="
	keyB = "/wECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="
)

func newTestSession(t testing.TB, kr *seal.Keyring, name string, tr Transport) (*Session, *[]conntable.Record) {
	t.Helper()
	return newTestSessionWithSize(t, kr, name, tr, 0)
}

func newTestSessionWithSize(t testing.TB, kr *seal.Keyring, name string, tr Transport, datagram int) (*Session, *[]conntable.Record) {
	t.Helper()
	var got []conntable.Record
	return NewSession(Config{
		Node: name, Keys: kr, Clock: conntable.NewClock(conntable.NodeIDOf(name)), Transport: tr, Log: slog.New(slog.DiscardHandler),
		Datagram: datagram,
		Deliver:  func(recs []conntable.Record) { got = append(got, recs...) },
		Ranked:   func() conntable.Cursor { return conntable.Cursor{} },
		Walk:     func(*conntable.Cursor, *conntable.Slices, []conntable.Record) int { return 0 },
		Len:      func() int { return 0 },
	}), &got
}

// freshRecord returns a record with the next version of s.
func freshRecord(s *Session) conntable.Record {
	r := newRecord("10.1.0.1:40000", 1)
	r.Version = s.cfg.Clock.Next()
	return r
}

var senderAddr = netip.MustParseAddrPort("10.0.0.9:8849")

// discardTransport is a Transport that loses everything.
type discardTransport struct{ Transport }

func (discardTransport) Group() bool                           { return true }
func (discardTransport) Headers() int                          { return ipv4UDPHeaderSize }
func (discardTransport) Broadcast([][]byte) error              { return nil }
func (discardTransport) SendTo([][]byte, netip.AddrPort) error { return nil }

// runPair runs two sessions on one network until the test ends.
func runPair(t *testing.T) (network *peertest.Network, a, b *Session, got *[]conntable.Record) {
	t.Helper()
	return runPairWithSizes(t, 0, 0)
}

// runPairWithSizes is like runPair, with the largest datagram size of each node.
func runPairWithSizes(t *testing.T, ofA, ofB int) (network *peertest.Network, a, b *Session, got *[]conntable.Record) {
	t.Helper()
	kr := parseKeys(t, keyA)
	network = peertest.New(1)
	a, _ = newTestSessionWithSize(t, kr, "d1", network.Node(1), ofA)
	b, got = newTestSessionWithSize(t, kr, "d2", network.Node(2), ofB)
	runAll(t, a, b)
	time.Sleep(2 * DefaultStartPeriod)
	return network, a, b, got
}

// runAll runs sessions until the test ends.
func runAll(t *testing.T, sessions ...*Session) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, len(sessions))
	for _, s := range sessions {
		go func() { ended <- s.Run(ctx) }()
	}
	t.Cleanup(func() {
		cancel()
		for range sessions {
			if err := <-ended; err != nil {
				t.Error(err)
			}
		}
	})
}

// countDelivered waits until the bubble is idle, and returns how many records were delivered.
func countDelivered(got *[]conntable.Record) int {
	synctest.Wait()
	return len(*got)
}

// A mutedNode is a Node whose broadcasts are discarded.
type mutedNode struct{ *peertest.Node }

func (mutedNode) Broadcast([][]byte) error { return nil }
