// Package kernelsync encodes and decodes the datagrams that the kernel's IPVS sync threads
// send and receive (net/netfilter/ipvs/ip_vs_sync.c). It does no I/O.
//
// What must hold:
//
//   - Decoding accepts what the kernel's backup thread accepts, with two exceptions.
//   - Every record that is not passed to the caller is counted under its reason.
//   - No input causes a panic, or makes the package hold memory.
//   - Encoding a decoded record and decoding it again gives the same connection.
//
// The first exception is a message's count of records. It is one byte, which wraps in
// large messages. The kernel reads as many records as the byte gives; this package reads
// until the end of the message.
//
// The second is that Linux 6.1.194 and 6.12.121 are stricter. They also drop a template
// with a client port, and a connection whose client port contradicts its NO_CPORT flag.
//
// docs/internals/formats.md, section 4, draws the messages of both versions.
// [AppendMessage0] makes those of version 0.
package kernelsync
