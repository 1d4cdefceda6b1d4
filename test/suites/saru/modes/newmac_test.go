package modes

import (
	"fmt"
	"testing"
	"time"

	"saru/membership"
	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// A bond with fail_over_mac=active gets a new MAC whenever it changes ports.
func TestNewMACIsAnnouncedAndMovesNothing(t *testing.T) {
	need.Native(t)
	need.Long(t)
	for name, keys := range map[string]string{
		"single":           "mode = 'single'",
		"flood":            "mode = 'flood'",
		"forward":          "mode = 'forward'",
		"forward nftables": "mode = 'forward'\nbackend = 'nftables'",
	} {
		t.Run(name, func(t *testing.T) {
			l := sarulab.New(t, 2, "")
			l.EditConfig("[share]", "[share]\n"+keys)
			s := &sarulab.BadLinkPair{Lab: l}
			stopClient := s.Start()
			defer stopClient()
			for i, n := range l.Nodes {
				checkNewMACMovesNothing(l, n, fmt.Sprintf("02:00:00:00:77:0%d", i))
			}
			stopClient()
			l.CheckNoDuplicates()
		})
	}
}

func TestSharedMACIsNotAdoptedAsOwn(t *testing.T) {
	need.Native(t)
	l := sarulab.New(t, 2, "")
	l.EditConfig("[share]", "[share]\nmode = 'flood'\nmac = '02:00:5e:00:01:77'")
	l.Start()
	n := l.Nodes[1]
	oldMAC := n.MACOf("eth0")
	l.RunIn(n.NS, "ip link set eth0 address 02:00:5e:00:01:77")
	n.AwaitStatusText("using a new MAC")
	l.RunIn(n.NS, "ip link set eth0 address "+oldMAC)
	l.AwaitBuckets("both serve again", l.SharedBy(2))
}

func checkNewMACMovesNothing(l *sarulab.Lab, n *sarulab.Node, mac string) {
	l.Helper()
	countChanges := func() (count int) {
		for _, n := range l.Nodes {
			count += n.CountEvents(membership.Closed) + n.CountEvents(membership.StateChanged) + n.CountLogText("using mode")
		}
		return count
	}
	before := countChanges()
	oldMAC := n.MACOf("eth0")
	began := time.Now()
	l.RunIn(n.NS, "ip link set eth0 address "+mac)
	// A hypervisor passes only the frames of a port's present MAC.
	l.RunIn(l.SwitchNS, fmt.Sprintf("nft add table bridge old ; add chain bridge old frames { type filter hook forward priority 0 ; } ; "+
		"add rule bridge old frames ether saddr %[1]s drop ; add rule bridge old frames ether daddr %[1]s drop", oldMAC))
	time.Sleep(3 * time.Second)
	l.CheckGap("a new MAC on "+n.Name, began, 2*sarulab.Pace.Lease)
	l.CheckNoLANFaults()
	if after := countChanges(); after != before {
		l.Errorf("a new MAC on %s caused %d changes", n.Name, after-before)
	}
}
