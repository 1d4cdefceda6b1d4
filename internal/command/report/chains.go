package report

import (
	"fmt"
	"strings"

	"github.com/google/nftables"

	"saru/internal/kernel/nftable"
)

// describeChains returns a line for each chain of nftables. It needs no program, and reads no
// rules, which may have secrets.
func describeChains() (string, error) {
	chains, err := nftable.ListChains(new(nftables.Conn))
	if err != nil {
		return "", fmt.Errorf("cannot list the chains: %w", err)
	}
	var b strings.Builder
	for _, ch := range chains {
		fmt.Fprintf(&b, "chain %s %s %s", nftable.FamilyName(ch.Table), ch.Table.Name, ch.Name)
		if ch.Hooknum != nil && ch.Priority != nil && ch.Policy != nil {
			policy := "accept"
			if nftable.DropsByPolicy(ch) {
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
