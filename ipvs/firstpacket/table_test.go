package firstpacket

import (
	"bytes"
	"encoding/hex"
	"net/netip"
	"runtime"
	"strings"
	"testing"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	"saru/test/need"
)

func unhex(t testing.TB, s string) []byte {
	t.Helper()
	b, err := hex.DecodeString(strings.Join(strings.Fields(s), ""))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestTargetIsEncodedAsASetElement(t *testing.T) {
	if k := element(netip.MustParseAddrPort("10.9.0.100:80")).Key; !bytes.Equal(k, unhex(t, "0a090064 0050 0000")) {
		t.Errorf("element %x", k)
	}
}

// The table is made, changed and removed on this machine's own kernel, if it
// has what is needed.
func TestGateIsMadeAndRemoved(t *testing.T) {
	var cannot error
	defer func() {
		if cannot != nil {
			t.Skip("this kernel cannot: ", cannot)
		}
	}()
	inNamespace(t, func() {
		g, err := Open(func(Packet) {})
		if err != nil {
			cannot = err
			return
		}
		targets := map[netip.AddrPort]struct{}{
			netip.MustParseAddrPort("10.9.0.100:80"): {}, netip.MustParseAddrPort("[2001:db8::1]:443"): {},
		}
		if err := g.SetTargets(targets); err != nil {
			t.Error(err)
		}
		if err := g.SetTargets(map[netip.AddrPort]struct{}{netip.MustParseAddrPort("10.9.0.100:80"): {}}); err != nil {
			t.Error(err)
		}
		if again, err := g.Restore(); again || err != nil {
			t.Errorf("what nobody touched was made again: %v, %v", again, err)
		}
		for name, harm := range map[string]func(*nftables.Conn){
			"the whole ruleset":    func(c *nftables.Conn) { c.FlushRuleset() },
			"the rules":            func(c *nftables.Conn) { c.FlushTable(table()) },
			"the targets of a set": func(c *nftables.Conn) { c.FlushSet(set(table(), false)) },
		} {
			flush(t, harm)
			if again, err := g.Restore(); !again || err != nil {
				t.Errorf("%s flushed: made again %v, %v", name, again, err)
			}
			if n, err := holds(g.installed); n != 1 || err != nil {
				t.Errorf("%s flushed: %d targets, %v; want 1", name, n, err)
			}
		}
		if err := g.Close(); err != nil {
			t.Error(err)
		}
		if err := remove(); err != nil {
			t.Errorf("removing what is not there: %v", err)
		}
	})
}

func flush(t *testing.T, what func(*nftables.Conn)) {
	t.Helper()
	c, err := nftables.New()
	if err != nil {
		t.Error(err)
		return
	}
	what(c)
	if err := c.Flush(); err != nil {
		t.Error(err)
	}
}

// inNamespace runs fn on a thread in a network namespace of its own, which
// goes with it.
func inNamespace(t *testing.T, fn func()) {
	t.Helper()
	need.Guest(t, need.CountedClock)
	need.RealTime(t, "packets and timers of a real kernel")
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // it ends with the goroutine
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			t.Logf("no network namespace: %v", err)
			return
		}
		fn()
	}()
	<-done
}
