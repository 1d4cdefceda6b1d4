package nftable

import "github.com/google/nftables"

// DefaultDynamicSize is the bound that the kernel gives a set without a size, as soon as a rule can
// add to it (nft_dynset_init in net/netfilter/nft_dynset.c).
const DefaultDynamicSize = 65535

// MakeDynamic lets packets add up to size elements with timeouts to s, and returns s.
//
// The kernel allocates the whole hash table of a set that is declared with a size, and its garbage
// collector walks all of it each second. So a size should be small, or else DefaultDynamicSize, whose
// table grows with its elements.
func MakeDynamic(s *nftables.Set, size uint32) *nftables.Set {
	s.Dynamic = true
	s.HasTimeout = true
	if size != DefaultDynamicSize {
		s.Size = size
	}
	return s
}
