package main

import (
	"fmt"
	"strings"
	"testing"

	"saru/test/need"
)

// One rule that nft cannot print aborts the listing of all tables, the firewall's too.
func TestNftListsTheRulesetWithEveryMethod(t *testing.T) {
	need.Packages(t, "nftables")
	t.Parallel()
	for _, share := range []string{"method = 'hash'", "method = 'block'", "method = 'block'\nsense = 'src-addr'\nmode = 'forward'"} {
		t.Run(strings.Join(strings.Fields(share), ""), func(t *testing.T) {
			t.Parallel()
			l := newLab(t, 2, "")
			l.editConfig("[share]", fmt.Sprintf("[share]\n%s", share))
			l.editConfig(`["10.9.0.100"]`, `["10.9.0.100", "2001:db8::100"]`)
			l.start()
			if out := l.run(l.nodes[0].ns, "nft list ruleset"); !strings.Contains(out, "table inet saru") || strings.Contains(out, "Error") {
				t.Errorf("the listing:\n%.2000s", out)
			}
		})
	}
}
