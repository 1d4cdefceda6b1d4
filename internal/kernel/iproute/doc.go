// Package iproute reads addresses, routes and routing rules in the words of ip(8), and adds them
// to the kernel. keepalived.conf uses the same words, so its few extra spellings are accepted too.
//
// Only the words that failover configurations use are known. Any other word is an error that
// names it, so nothing is ignored.
//
//	address.go, route.go, rule.go  the three kinds and their parsers
//	kernel.go                      adding and deleting them
//	words.go                       what the parsers share
//	tables.go                      the names of routing tables
package iproute
