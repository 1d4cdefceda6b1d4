package reload

import (
	"strings"
	"testing"

	"saru/internal/saru/verdict"
	"saru/test/lib/sarulab"
)

const webService = `services = ["` + sarulab.VIP4 + `:80"`

func TestReloadAddsAndRemovesServiceWithoutAMove(t *testing.T) {
	t.Parallel()
	const dead, alive = `, "` + sarulab.VIP4 + `:514/udp"`, `, "[` + sarulab.VIP6 + `]:80"`
	l := sarulab.NewClientLAN(t, 2, "mode = 'single'\nprefer = ['d1']\nfailback = false\n"+webService+"]")
	d1, d2 := l.Nodes[0], l.Nodes[1]
	reload := func(old, text string) {
		t.Helper()
		for _, n := range l.Nodes {
			n.EditOwnConfig(old, text)
			if out, err := n.Saru("reload"); err != nil || strings.Contains(strings.ToLower(out), "restart") {
				t.Fatalf("the reload of %s: %v\n%s", n.Name, err, out)
			}
		}
	}
	d1.Start()
	l.CheckOwner(d1)
	d2.Start()
	d1.AwaitHealth(verdict.Healthy, sarulab.HasStandby("d2"))

	// No director has a server for one of the new services, so a move would not help.
	reload(webService, webService+alive+dead)
	d1.AwaitStatusText("no server listens at " + sarulab.VIP4 + ":514/udp")
	reload(dead, "")
	l.AwaitHealthEverywhere(verdict.Healthy)
	// Without failback the share would have stayed on d2 after any move.
	l.CheckOwner(d1)
}
