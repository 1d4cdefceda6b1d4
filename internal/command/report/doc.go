// Package report gathers the text of 'saru report': what a maintainer needs to understand a
// fault of one director.
//
// What must hold: the text has no secret. Nothing looks for secrets; instead, all is hidden
// that is not known to be harmless. Of a configuration only the values of listed keys are shown.
// Status, events, checks and logs may quote a broken line, a server's answer or a program's
// output, so only listed words are shown of them: those of the programs' own messages, the names
// from the listed keys, addresses, times and short numbers. A new key or word is therefore
// hidden until it is listed. Only the kernel's state and the units' state are shown as they are.
//
// A report also ends in bounded time with a bounded size, and a part that cannot be gathered is
// named and does not keep the others from being shown.
//
//	report.go   the parts, their order, and the text
//	daemons.go  the daemons' configurations, checks, status, events and logs
//	system.go   the machine and its kernel
//	tools.go    running a program within limits
//	keys.go     the keys whose values are shown
//	toml.go     a configuration without the other values
//	words.go    free text without unknown words
//	words.txt   the words of the programs' messages; 'make generated' renews them
package report
