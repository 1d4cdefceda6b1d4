package preflight

import (
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"saru/internal/daemon/checklist"
	"saru/internal/saru/preflight/firewall"
	"saru/internal/saru/settings"
	"saru/test/lib/need"
	"saru/test/lib/testnet"
)

func runShell(t *testing.T, script string) string {
	t.Helper()
	out, err := exec.Command("sh", "-ec", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

// In mode routed the rules admit BGP from each of these networks.
func TestOwnNetworksLackTheInterfaceOfSyncd(t *testing.T) {
	need.Root(t)
	if !testnet.RunInOwnNamespace(t) {
		return
	}
	runShell(t, "ip link add eth0 type veth peer name syncd0; ip addr add 10.9.0.2/24 dev eth0; ip addr add 169.254.81.48/32 dev syncd0")
	got, err := readOwnAddrs(new(settings.Config))
	if want := "map[eth0:[10.9.0.2/24]]"; err != nil || fmt.Sprint(got) != want {
		t.Errorf("got %v, %v; want %s", got, err, want)
	}
}

func TestNftRulesThatAreLoadedAgainKeepOneJump(t *testing.T) {
	need.Root(t)
	need.Packages(t, "nftables")
	if !testnet.RunInOwnNamespace(t) {
		return
	}
	const makeFirewall = `nft 'table ip mine { chain incoming { type filter hook input priority 0; policy drop; ip saddr 192.0.2.1 jump saru_bans; reject; }; chain saru_bans { drop; }; }'`
	runShell(t, makeFirewall)
	file := filepath.Join(t.TempDir(), "rules.nft")
	// The namespace has its own network, but the host's /etc.
	paths := strings.NewReplacer("FILE", file, "/etc/nftables.conf", file+".saved")
	plan := new(firewall.Plan)
	// The second file needs a jump that the first one lacks.
	for _, hook := range []firewall.Hook{firewall.Input, firewall.Forward} {
		plan.Openings = append(plan.Openings, firewall.Opening{Purpose: "clients", Hook: hook, To: []netip.Prefix{netip.MustParsePrefix("10.9.0.100/32")}})
		plan.DroppingChains = nil
		if err := addDroppingChains(plan); err != nil {
			t.Fatal(err)
		}
		render, _ := firewall.RendererFor("nft")
		rules := render(plan)
		if err := os.WriteFile(file, []byte(rules), 0o600); err != nil {
			t.Fatal(err)
		}
		// The head of the file has the command, on indented lines.
		var command string
		for line := range strings.Lines(rules) {
			if rest, isCommand := strings.CutPrefix(line, "#   "); isCommand {
				command += paths.Replace(rest)
			}
		}
		runShell(t, command)
	}
	requireJumps := func(when string) {
		ruleset := runShell(t, "nft list ruleset")
		if !strings.Contains(ruleset, "jump saru_bans\n\t\tjump saru_clients\n\t\treject\n") {
			t.Errorf("%s: want the clients between the ban and the last rule in\n%s", when, ruleset)
		}
		for _, chain := range []string{"saru_input", "saru_forward", "saru_bans"} {
			if strings.Count(ruleset, "jump "+chain) != 1 {
				t.Errorf("%s: want one jump to %s in\n%s", when, chain, ruleset)
			}
		}
	}
	requireJumps("after a change")
	runShell(t, "nft flush ruleset; "+makeFirewall+"; nft -f "+file)
	requireJumps("after a boot")
}

func TestCheckNamesForwardChainThatDropsRepliesOfFullNAT(t *testing.T) {
	need.Root(t)
	need.Packages(t, "nftables")
	if !testnet.RunInOwnNamespace(t) {
		return
	}
	runShell(t, `nft 'table ip docker { chain onward { type filter hook forward priority 0; policy drop; }; }'`)
	for _, hasFullNAT := range []bool{false, true} {
		var out strings.Builder
		l := new(checklist.List)
		listDroppingFirewallRules(l, (&settings.Share{HasFullNAT: hasFullNAT}).ForwardsReplies())
		l.PrintAll(&out)
		if strings.Contains(out.String(), "onward") != hasFullNAT {
			t.Errorf("full NAT %t:\n%s", hasFullNAT, &out)
		}
	}
}
