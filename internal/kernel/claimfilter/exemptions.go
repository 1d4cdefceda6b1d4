package claimfilter

import (
	"bytes"
	"slices"

	"github.com/vishvananda/netlink"

	"saru/internal/kernel/nftable"
	"saru/internal/kernel/nl"
)

// maxExemptions limits the exemptions of one family. Further addresses stay filtered.
const maxExemptions = 16384

// An exemption lets the kernel claim one address on one interface. It is the key of a set: the
// interfaceName, and then the address.
type exemption = []byte

// findExemptions returns, in order, an exemption for each address within exemptable that an
// interface other than lo has.
func findExemptions(all []netlink.Addr, exemptable []nftable.Range, names *interfaceNamer) (found []exemption) {
	for _, a := range all {
		addr := nl.AddrOf(a.IP)
		if a.LinkIndex != loopbackIndex && nftable.RangesContain(exemptable, addr) && len(found) < maxExemptions {
			name := names.lookUp(a.LinkIndex)
			found = append(found, slices.Concat(name[:], addr.AsSlice()))
		}
	}
	// An interface may have an address twice, with different prefix lengths.
	slices.SortFunc(found, bytes.Compare)
	return slices.CompactFunc(found, bytes.Equal)
}
