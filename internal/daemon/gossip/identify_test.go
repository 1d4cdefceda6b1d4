package gossip

import (
	"bytes"
	"log/slog"
	"net"
	"net/netip"
	"testing"
	"time"

	"saru/internal/seal"
	"saru/test/lib/need"
)

func TestIdentifyTellsKeysAndClustersApart(t *testing.T) {
	need.RealTime(t, "Identify waits for a second")
	old, next := seal.NewKey()+"\n", seal.NewKey()+"\n"
	keyring := func(text string) *seal.Keyring {
		kr, err := seal.ParseKeyring([]byte(text))
		if err != nil {
			t.Fatal(err)
		}
		return kr
	}
	listen := func() (net.Listener, netip.AddrPort) {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		return l, netip.MustParseAddrPort(l.Addr().String())
	}
	for name, c := range map[string]struct {
		ours, theirs, cluster string
		want                  Identity
	}{
		"the same key":              {old, old, "web", SameCluster},
		"a rotation in progress":    {next + old, old + next, "web", SameCluster},
		"another key":               {old, next, "web", OtherKey},
		"it cannot open ours":       {next + old, old, "web", OtherKey},
		"we cannot open its":        {old, next + old, "web", OtherKey},
		"another name of a cluster": {old, old, "mail", OtherCluster},
	} {
		l, at := listen()
		l.Close()
		g, err := Open(slog.New(slog.DiscardHandler), Config{Name: "d1", Cluster: c.cluster, Bind: at, Keys: keyring(c.theirs), KeyPurpose: "gossip", PingInterval: time.Second}, nopListener{})
		if err != nil {
			t.Fatal(err)
		}
		if got := Identify(t.Context(), at.Addr(), at, "web", keyring(c.ours), "gossip"); got != c.want {
			t.Errorf("%s: identity %d, want %d", name, got, c.want)
		}
		if err := g.Close(); err != nil {
			t.Error(err)
		}
	}
	// The kernel accepts connections for a daemon that hangs.
	hanging, at := listen()
	defer hanging.Close()
	if got := Identify(t.Context(), at.Addr(), at, "web", keyring(old), "gossip"); got != NoAnswer {
		t.Errorf("a daemon that hangs: identity %d", got)
	}
}

// No reply may crash the reader, or pass for one of the cluster's.
func FuzzSealedReply(f *testing.F) {
	keys, err := seal.ParseKeyring([]byte(seal.NewKey()))
	if err != nil {
		f.Fatal(err)
	}
	sealer := messageSealer{keys: keys, cluster: "web"}
	f.Add([]byte{memberlistEncryptMsg, 0, 0, 0, 1, 1})
	f.Add([]byte("HTTP/1.1 400 Bad Request\r\n"))
	f.Fuzz(func(t *testing.T, b []byte) {
		if reply, _ := readSealedReply(bytes.NewReader(b)); reply != nil && sealer.opensStreamMessage(reply) {
			t.Errorf("%x opens", b)
		}
	})
}
