package hostconns

import (
	"net"
	"testing"

	"saru/test/need"
	"saru/test/testnet"
)

func TestPortWatcherFollowsConnection(t *testing.T) {
	need.Root(t)
	ns := testnet.NewNamespace(t)
	testnet.LinkUp(t, testnet.Handle(t, ns), "lo")
	for _, addr := range []string{"127.0.0.1:179", "[::1]:179"} {
		w := PortWatcher{Port: 179}
		expect := func(wantConnected, wantListening bool) {
			isConnected, isListening, err := w.Search()
			if err != nil || isConnected != wantConnected || isListening != wantListening || w.IsStillConnected() != wantConnected {
				t.Errorf("%s: found %v, %v, %v; want %v, %v", addr, isConnected, isListening, err, wantConnected, wantListening)
			}
		}
		err := testnet.Within(ns, func() error {
			expect(false, false)
			l, err := net.Listen("tcp", addr)
			if err != nil {
				return err
			}
			defer l.Close()
			expect(false, true)
			c, err := net.Dial("tcp", addr)
			if err != nil {
				return err
			}
			expect(true, true)
			c.Close()
			testnet.Await(t, "the connection's end is seen", func() bool { return !w.IsStillConnected() })
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}
