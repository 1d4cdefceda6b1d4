// Package addrlist compares a director's virtual addresses with those of directors that have other
// ones, and finds out what the difference means for clients (rules A7 and A8 of docs/protocol.md).
// It has no sockets, no clock and no goroutines.
//
// Nothing shows which of two lists is the mistaken one. The older list has had the clients, so the
// director with the newer list gives way. Both compare the same two times, and so agree on that
// even if their clocks do not.
package addrlist
