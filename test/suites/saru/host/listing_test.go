package host

import (
	"fmt"
	"strings"
	"testing"

	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// One rule that nft cannot print aborts the listing of all tables, the firewall's too.
func TestNftListsTheRulesetWithEveryMethod(t *testing.T) {
	need.Packages(t, "nftables")
	t.Parallel()
	for _, share := range []string{"method = 'hash'", "method = 'block'", "method = 'block'\nsense = 'src-addr'\nmode = 'forward'\nbackend = 'nftables'"} {
		t.Run(strings.Join(strings.Fields(share), ""), func(t *testing.T) {
			t.Parallel()
			l := sarulab.New(t, 2, "")
			l.EditConfig("[share]", fmt.Sprintf("[share]\n%s", share))
			l.EditConfig(`["10.9.0.100"]`, `["10.9.0.100", "2001:db8::100"]`)
			l.Start()
			if out := l.RunIn(l.Nodes[0].NS, "nft list ruleset"); !strings.Contains(out, "table inet saru") || strings.Contains(out, "Error") {
				t.Errorf("the listing:\n%.2000s", out)
			}
		})
	}
}
