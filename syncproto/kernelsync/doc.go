// Package kernelsync encodes and decodes the datagrams of the kernel's own
// IPVS connection synchronisation, as its sync threads send and take them
// (net/netfilter/ipvs/ip_vs_sync.c). It is pure: bytes in, connections out.
//
// What must hold: decoding accepts exactly what the kernel's backup thread
// accepts, with one exception (below); every record that is not handed on is
// counted under its reason; no input panics, and no input makes the package
// hold memory; encoding a decoded record and decoding it again gives the same
// connection.
//
// Linux 6.1.194 and 6.12.121 are stricter than that: they also drop a template with a
// client port, and a connection whose client port contradicts its NO_CPORT flag.
//
// The exception: a message's number of records is one byte, which wraps in large
// messages. The kernel reads as many records as the byte says; this package reads
// them until the size of the message is reached.
//
// docs/formats.md, section 4, draws the messages of both versions.
// [AppendMessage0] makes those of version 0.
package kernelsync
