// Package addrlist compares a director's virtual addresses with those of directors that have other
// ones, and finds out what the difference means for clients (rules A7 and A8 of docs/internals/protocol.md).
// An Exchange fetches the lists. The comparison itself has no I/O and no clock.
//
// Nothing shows which of two lists is the mistaken one. The older list has had the clients, so the
// director with the newer list gives way. Each director says what its clock shows, so a wrong
// clock does not make a list older.
package addrlist
