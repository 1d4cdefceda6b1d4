package modes

import (
	"strings"
	"testing"

	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// startFloodingPair starts two directors behind a switch that floods. d1 becomes the master.
func startFloodingPair(l *sarulab.ClientLAN) {
	l.SetFlooding("on", l.Nodes...)
	l.Nodes[0].Start()
	l.AwaitBuckets("the master serves", l.SharedBy(1))
	l.Nodes[1].Start()
}

func TestFloodModeBehindARPFilterAdvisesModeForward(t *testing.T) {
	need.Long(t)
	l := sarulab.NewClientLAN(t, 2, "mode = 'flood'")
	l.DropAtSwitch("ingress", sarulab.ARPWithSharedMAC, l.Nodes...)
	startFloodingPair(l)
	l.Nodes[0].Await(sarulab.HasProblem("arp", "d2"))
	out, _ := l.Nodes[0].Saru("health")
	if out = sarulab.Unwrap(out); !strings.Contains(out, `share.mode = "forward"`) || strings.Contains(out, "probes are accepted") {
		t.Errorf("saru health says: %s", out)
	}
}
