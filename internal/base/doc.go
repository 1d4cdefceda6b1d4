// Package base groups small tools that know nothing of load balancing. They import no other folder
// of this module.
//
//	bytereader  reads a wire format, and remembers the first failure
//	input       reads files and directories within limits
//	limit       limits rates, senders and connections
//	lists       has what package slices lacks
//	perlre      matches regular expressions as Perl does
//	prefix      finds the longest network that contains an address
//	printable   makes text safe and short enough for people to read
//	private     keeps files that can hold a secret from other users
//	task        runs a daemon's goroutines, and tells systemd of them
package base
