package syncd

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"saru/conntable"
	"saru/ipvs"
	"saru/syncproto/peer/peertest"
)

// A garbledKernel's table ends with a line that cannot be read.
type garbledKernel struct {
	*fakeKernel
	line string
}

func (k garbledKernel) Entries(pace func() error, fn func(*Entry)) error {
	if err := k.fakeKernel.Entries(pace, fn); err != nil {
		return err
	}
	return ipvs.ParseConns(strings.NewReader(k.line), nil)
}

// With an unreadable line syncd starts, warns and audits. It does not take the line's
// connection for ended.
func TestUnreadableLine(t *testing.T) {
	garbled, ended := tcp(1, established, 900*time.Second), tcp(2, established, 900*time.Second)
	hex := func(a netip.AddrPort) string { return fmt.Sprintf("%X %04X", a.Addr().AsSlice(), a.Port()) }
	for line, left := range map[string]int{
		fmt.Sprintf("TCP %s %s %s NEW LOCAL 59", hex(garbled.Client), hex(garbled.Virtual), hex(garbled.Dest)): 1,
		"may be either connection": 2,
	} {
		synctest.Test(t, func(t *testing.T) {
			n := startOn(t, peertest.New(1).Node(1), 1, garbledKernel{newFakeKernel(), line}, testKeys)
			time.Sleep(3 * time.Second)
			n.Captured(&garbled)
			n.Captured(&ended)
			time.Sleep(time.Minute)
			var r conntable.Record
			st := n.Status()
			if !st.Synced || st.Audit.CutShort > 0 || st.Connections.Mirror != left || !strings.Contains(st.verdict(), "unreadable") ||
				!n.table.Lookup(garbled.Key, &r) || r.Deleted {
				t.Errorf("%s: %+v", line, st)
			}
		})
	}
}

func TestOldNamesOfStates(t *testing.T) {
	r := conntable.Record{Connection: tcp(1, 9, time.Minute)}
	r.Protocol = protoSCTP
	for _, name := range []string{"shutdown_sent", "S-SENT"} {
		if p, err := ParseFilter(Filter{State: name}.Values()); err != nil || !p.Matches(&r, 0) {
			t.Errorf("--state %s does not match: %v", name, err)
		}
	}
}
