package prober

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"saru/test/testnet"
)

func TestFirewallCountsAsChangedOnlyIfOtherProgramsRulesDiffer(t *testing.T) {
	const firewall = `flush ruleset
table inet filter { chain input { type filter hook input priority 0; policy %s; ct state established counter packets %d bytes 0 accept; tcp dport { 22, %d } accept; }; }`
	err := testnet.Within(testnet.NewNamespace(t), func() error {
		var record firewallRecord
		for i, step := range []struct {
			rules     string
			isChanged bool
		}{
			{fmt.Sprintf(firewall, "drop", 0, 443), false},
			{fmt.Sprintf(firewall, "drop", 7, 443), false},
			{"table inet saru_1 { chain input { drop; }; }", false},
			{fmt.Sprintf(firewall, "drop", 0, 80), true},
			{fmt.Sprintf(firewall, "accept", 0, 443), true},
			{"flush ruleset", true},
		} {
			nft := exec.Command("nft", "-f", "-")
			nft.Stdin = strings.NewReader(step.rules + "\n")
			if out, err := nft.CombinedOutput(); err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			if i == 0 {
				record.remember()
			}
			if got := record.hasChanged(time.Duration(i) * firewallCheckInterval); got != step.isChanged {
				t.Errorf("changed = %t after %s", got, step.rules)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
