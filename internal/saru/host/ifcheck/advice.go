package ifcheck

import (
	"fmt"
	"net/netip"
)

// AdviceToRemoveAddress returns the advice to run the command that removes an address from an
// interface.
func AdviceToRemoveAddress(p netip.Prefix, device string) string {
	return fmt.Sprintf("run 'ip addr del %v dev %s'", p, device)
}

// DescribeStrayVIPHarm describes the harm of a virtual address that another program has put on
// the LAN interface.
func DescribeStrayVIPHarm(isLocalOnOwner bool) string {
	if isLocalOnOwner {
		return "it stays here when the share moves, and programs here then do not reach the owner"
	}
	return "this director answers for it with its own MAC, and gets all clients"
}
