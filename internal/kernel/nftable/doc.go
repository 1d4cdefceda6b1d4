// Package nftable maintains a small nftables table: it writes the table in one transaction, and
// notices when another program changes it. It also lists the chains of other programs.
//
//	table.go   writing, checking and removing a table
//	rule.go    conditions that rules share
//	ranges.go  networks as the elements of an interval set
//	chains.go  other programs' chains
package nftable
