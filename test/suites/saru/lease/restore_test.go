package lease

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"saru/internal/saru/lease/transport"
	"saru/internal/saru/verdict"
	"saru/internal/seal"
	"saru/membership"
	"saru/test/lib/fixture/sealtest"
	"saru/test/lib/need"
	"saru/test/lib/sarulab"
	"saru/test/lib/testnet"
)

// 'make test-machines' restores a real snapshot.
func TestRestoredDirectorStartsAnew(t *testing.T) {
	t.Parallel()
	for name, keys := range map[string]string{"single": sarulab.SingleOwnerKeys, "forward": "mode = 'forward'\n"} {
		t.Run(name, func(t *testing.T) {
			stopped := filepath.Join(t.TempDir(), "stopped")
			s := sarulab.NewCalmPair(t, keys+fmt.Sprintf("notify.stop = 'touch %s'\n", stopped)+sarulab.NamedPortKey)
			good, restored := s.Nodes[0], s.Nodes[1]
			sendFutureHeartbeatsTo(restored, "10.9.0.2")
			good.AwaitLogText("d2 repeats old messages, so it was probably restored from a snapshot")
			restored.AwaitLogText("restarting the share")
			s.AwaitSettled()
			good.AwaitLevel(verdict.Healthy)
			st, err := good.Status()
			s.Must(err)
			if st.ProtocolStats.FramesLost > 0 {
				t.Error("the good director has taken itself for deaf")
			}
			if _, err := os.Stat(stopped); err == nil {
				t.Error("the script for STOP has run, although saru has not stopped")
			}
		})
	}
}

func TestRestoredDirectorWithdrawsItsRouteFirst(t *testing.T) {
	l := sarulab.NewRoutedNetwork(t, 2, "")
	l.StartReady()
	restored := l.Nodes[1]
	describeInterface := func() string { return l.RunIn(restored.NS, "ip -o link show saru-fit") }
	before := describeInterface()
	sendFutureHeartbeatsTo(restored, "10.1.1.2")
	restored.AwaitLogText("restarting the share")
	restored.Await(sarulab.HasState("ready"))
	if describeInterface() == before {
		t.Error("the snapshot's preferred route has stayed")
	}
	restored.AwaitRoutes(sarulab.RoutedVIP, sarulab.RoutedVIP)
}

// sendFutureHeartbeatsTo makes the node at addr believe that n's sequence numbers have gone back.
func sendFutureHeartbeatsTo(n *sarulab.Node, addr string) {
	key, err := os.ReadFile(n.Dir + "/key")
	n.Must(err)
	keys, err := seal.ParseKeyring(key)
	n.Must(err)
	var conn net.Conn
	n.Must(sarulab.InNamespace(n.NS, func() (err error) {
		conn, err = net.Dial("udp", net.JoinHostPort(addr, fmt.Sprint(sarulab.HeartbeatPort)))
		return err
	}))
	defer conn.Close()
	for _, sealed := range n.StartCapture().CollectSealed(20) {
		plain, _, _, err := seal.NewOpener(keys, transport.HeartbeatKeyPurpose).Open(nil, sealed)
		n.Must(err)
		m, err := new(membership.Decoder).Decode(plain)
		n.Must(err)
		if membership.SenderOf(m) == membership.ID(n.Name) {
			_, err := conn.Write(sealtest.SealFromFuture(n.T, string(key), transport.HeartbeatKeyPurpose, sealed))
			n.Must(err)
		}
	}
}

// Both watchdogs fire when the directors' common host was suspended.
func TestAbortedStandbyIsNotPromotedBesideAnAbortedOwner(t *testing.T) {
	need.Native(t)
	need.RealTime(t, "the default lease")
	promotions := filepath.Join(t.TempDir(), "promotions")
	s := sarulab.NewBadLinkPair(t, "forward", "10.9.0.254")
	s.EditConfig(`mode = "forward"`, sarulab.SingleOwnerKeys+fmt.Sprintf("notify.master = 'touch %s'", promotions))
	for _, n := range s.Nodes {
		n.StartNotifying()
		n.Await(sarulab.HasState("ready"))
	}
	s.AwaitSettled()
	testnet.Await(t, "the owner's script has run", func() bool { return os.Remove(promotions) == nil })
	for _, n := range s.Nodes {
		n.Signal(syscall.SIGABRT)
	}
	for _, n := range s.Nodes {
		n.Wait()
	}
	if os.Remove(promotions) == nil {
		t.Error("the standby has run notify.master")
	}
}
