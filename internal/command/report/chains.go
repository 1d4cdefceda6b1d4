package report

import (
	"fmt"
	"strings"

	"github.com/google/nftables"
)

var familyNames = map[nftables.TableFamily]string{
	nftables.TableFamilyINet: "inet", nftables.TableFamilyIPv4: "ip", nftables.TableFamilyIPv6: "ip6",
	nftables.TableFamilyNetdev: "netdev", nftables.TableFamilyBridge: "bridge", nftables.TableFamilyARP: "arp",
}

// describeChains returns a line for each chain of nftables. It needs no program, and reads no
// rules, which may have secrets.
func describeChains() (string, error) {
	c, err := nftables.New()
	if err != nil {
		return "", err
	}
	chains, err := c.ListChains()
	if err != nil {
		return "", fmt.Errorf("cannot list the chains: %w", err)
	}
	var b strings.Builder
	for _, ch := range chains {
		if ch.Table == nil {
			continue
		}
		fmt.Fprintf(&b, "chain %s %s %s", familyNames[ch.Table.Family], ch.Table.Name, ch.Name)
		if ch.Hooknum != nil && ch.Priority != nil && ch.Policy != nil {
			policy := "accept"
			if *ch.Policy == nftables.ChainPolicyDrop {
				policy = "drop"
			}
			fmt.Fprintf(&b, ": hook %s, priority %d, policy %s", nameHook(ch.Table.Family, *ch.Hooknum), *ch.Priority, policy)
		}
		b.WriteByte('\n')
	}
	return b.String(), nil
}

// nameHook names a hook by the lists in include/uapi/linux/netfilter.h and netfilter_arp.h.
func nameHook(family nftables.TableFamily, hook nftables.ChainHook) string {
	names := []string{"prerouting", "input", "forward", "output", "postrouting", "ingress"}
	switch family {
	case nftables.TableFamilyARP:
		names = []string{"input", "output", "forward"}
	case nftables.TableFamilyNetdev:
		names = []string{"ingress", "egress"}
	}
	if int(hook) < len(names) {
		return names[hook]
	}
	return fmt.Sprint(hook)
}
