package gossip

import (
	"bytes"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"testing"
	"testing/cryptotest"
	"time"

	"github.com/hashicorp/memberlist"

	"saru/internal/seal"
	"saru/test/lib/need"
)

// A restored snapshot draws the random numbers of its first life again.
func TestRepeatedRandomNumbersRepeatNoNonce(t *testing.T) {
	need.RealTime(t, "gossip over real sockets has timeouts")
	keys, err := seal.ParseKeyring([]byte(seal.NewKey()))
	if err != nil {
		t.Fatal(err)
	}
	const cluster, secret = "web", "the-name-of-a-member"
	node, err := Open(slog.New(slog.DiscardHandler), Config{
		Cluster: cluster, Name: secret, Bind: netip.MustParseAddrPort("127.0.0.2:0"), Keys: keys, PingInterval: time.Hour,
	}, nopListener{})
	if err != nil {
		t.Fatal(err)
	}
	defer node.list.Shutdown()
	udp, err := net.ListenPacket("udp", "127.0.0.3:0")
	if err != nil {
		t.Fatal(err)
	}
	defer udp.Close()
	tcp, err := net.Listen("tcp", "127.0.0.3:0")
	if err != nil {
		t.Fatal(err)
	}
	defer tcp.Close()

	const labelSize = 2 + len(cluster)
	for name, record := range map[string]func(text string) (sealed []byte, err error){
		"datagram": func(text string) ([]byte, error) {
			if err := node.list.SendBestEffort(memberAt(udp.LocalAddr()), []byte(text)); err != nil {
				return nil, err
			}
			datagram := make([]byte, 1500)
			size, _, err := udp.ReadFrom(datagram)
			return datagram[labelSize:size], err
		},
		"stream": func(text string) ([]byte, error) {
			if err := node.list.SendReliable(memberAt(tcp.Addr()), []byte(text)); err != nil {
				return nil, err
			}
			conn, err := tcp.Accept()
			if err != nil {
				return nil, err
			}
			defer conn.Close()
			all, err := io.ReadAll(conn)
			return all[labelSize+memberlistHeaderSize:], err
		},
	} {
		var nonces [][]byte
		for _, text := range []string{secret + " before", secret + " after"} {
			cryptotest.SetGlobalRandom(t, 1)
			sealed, err := record(text)
			if err != nil || bytes.Contains(sealed, []byte(secret)) {
				t.Fatalf("the %s is %q: %v", name, sealed, err)
			}
			nonces = append(nonces, sealed[1:][:memberlistNonceSize])
		}
		if bytes.Equal(nonces[0], nonces[1]) {
			t.Errorf("two messages in a %s have the nonce %x", name, nonces[0])
		}
	}
}

func memberAt(addr net.Addr) *memberlist.Node {
	at := netip.MustParseAddrPort(addr.String())
	return &memberlist.Node{Name: "listener", Addr: at.Addr().AsSlice(), Port: at.Port()}
}
