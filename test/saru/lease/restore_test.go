package main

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
	"saru/test/fixture/sealtest"
	"saru/test/need"
	"saru/test/testnet"
)

// 'make test-machines' restores a real snapshot.
func TestRestoredDirectorStartsAnew(t *testing.T) {
	t.Parallel()
	for name, keys := range map[string]string{"single": singleOwnerKeys, "auto": "mode = 'auto'\n"} {
		t.Run(name, func(t *testing.T) {
			s := newCalmSite(t, keys+namedPortKey)
			good, restored := s.nodes[0], s.nodes[1]
			restored.sendFutureHeartbeatsTo("10.9.0.2")
			good.awaitLogText("d2 repeats old messages, so it was probably restored from a snapshot")
			restored.awaitLogText("restarting the share")
			s.awaitSettled()
			good.awaitLevel(verdict.Healthy)
			st, err := good.status()
			s.must(err)
			if st.ProtocolStats.FramesLost > 0 {
				t.Error("the good director has taken itself for deaf")
			}
		})
	}
}

func TestRestoredDirectorWithdrawsItsRouteFirst(t *testing.T) {
	l := newRoutedLab(t, 2, "")
	l.startReady()
	restored := l.nodes[1]
	describeInterface := func() string { return l.run(restored.ns, "ip -o link show saru-fit") }
	before := describeInterface()
	restored.sendFutureHeartbeatsTo("10.1.1.2")
	restored.awaitLogText("restarting the share")
	restored.await(hasState("ready"))
	if describeInterface() == before {
		t.Error("the snapshot's preferred route has stayed")
	}
	restored.awaitRoutes(routedVIP, routedVIP)
}

// sendFutureHeartbeatsTo makes the node at addr believe that n's sequence numbers have gone back.
func (n *node) sendFutureHeartbeatsTo(addr string) {
	key, err := os.ReadFile(n.dir + "/key")
	n.must(err)
	keys, err := seal.ParseKeyring(key)
	n.must(err)
	var conn net.Conn
	n.must(inNamespace(n.ns, func() (err error) {
		conn, err = net.Dial("udp", net.JoinHostPort(addr, fmt.Sprint(heartbeatPort)))
		return err
	}))
	defer conn.Close()
	for _, sealed := range n.startCapture().collectSealed(20) {
		plain, _, _, err := seal.NewOpener(keys, transport.HeartbeatKeyPurpose).Open(nil, sealed)
		n.must(err)
		m, err := new(membership.Decoder).Decode(plain)
		n.must(err)
		if membership.SenderOf(m) == membership.ID(n.name) {
			_, err := conn.Write(sealtest.SealFromFuture(n, string(key), transport.HeartbeatKeyPurpose, sealed))
			n.must(err)
		}
	}
}

// systemd sends SIGABRT when the clock jumps at a restore, maybe before a peer has answered.
func TestAbortedDirectorRetiresItsBootIDs(t *testing.T) {
	s := newCalmSite(t, singleOwnerKeys+namedPortKey)
	good, aborted := s.nodes[0], s.nodes[1]
	hasSeenRetirement := func() bool {
		st, err := good.status()
		s.must(err)
		return st.Engine.DroppedMessagesByReason[seal.ErrRetired.Error()] > 0
	}
	s.stopCleanly(aborted)
	aborted.startWith([]string{"WATCHDOG_USEC=30000000"})
	s.awaitSettled()
	if hasSeenRetirement() {
		t.Error("an ordinary restart has retired a boot ID")
	}
	aborted.signal(syscall.SIGABRT)
	aborted.wait()
	aborted.awaitLogText("SIGABRT: abort")
	testnet.Await(t, "the peer refuses the old boot IDs", hasSeenRetirement)
}

// Both watchdogs fire when the directors' common host was suspended.
func TestAbortedStandbyIsNotPromotedBesideAnAbortedOwner(t *testing.T) {
	need.Native(t)
	need.RealTime(t, "the default lease")
	promotions := filepath.Join(t.TempDir(), "promotions")
	s := newBadLinkSite(t, "auto", "10.9.0.254")
	s.editConfig(`mode = "auto"`, singleOwnerKeys+fmt.Sprintf("notify.master = 'touch %s'", promotions))
	for _, n := range s.nodes {
		n.startNotifying()
		n.await(hasState("ready"))
	}
	s.awaitSettled()
	testnet.Await(t, "the owner's script has run", func() bool { return os.Remove(promotions) == nil })
	for _, n := range s.nodes {
		n.signal(syscall.SIGABRT)
	}
	for _, n := range s.nodes {
		n.wait()
	}
	if os.Remove(promotions) == nil {
		t.Error("the standby has run notify.master")
	}
}
