// Package nftable maintains a small nftables table: it writes the table in one transaction, and
// notices when another program changes it. It also lists the chains of other programs.
//
// Operators save their firewall with 'nft list ruleset', and nft loads a file whole or not at all.
// So the listing of each of our tables must load, at a boot and on top of the table itself:
//
//   - A set has a named type, which nft also gives to the keys in its rules; see standin.go.
//   - No set has the flags Constant or Concatenation, with which the kernel refuses the listing.
//   - No key is an immediate, and no name is one of nft's keywords.
//   - No rule has the index of an interface other than lo.
//
// Package nfttest tests that with the nft of Debian 11, 12 and 13. The files are:
//
//	table.go       writing, checking and removing a table
//	keeper.go      a table that comes and goes with the need for it
//	rule.go        conditions and verdicts that rules share
//	ipversion.go   those that differ between IPv4 and IPv6
//	ranges.go      networks as the elements of an interval set
//	standin.go     keys for which nft has no type
//	dynamic.go     sets to which packets add elements
//	generation.go  the number of the ruleset's transactions
//	unsavable.go   sets that a saved ruleset cannot bring back
//	message.go     attributes that package nftables lacks
//	chains.go      other programs' chains
package nftable
