// Package configdir reads, validates and replaces the files of a director's /etc/saru, for
// 'saru init', 'saru push' and 'saru rekey'.
//
// What must hold:
//
//   - A file appears whole, and only after its daemon's own loader has accepted it.
//   - Any file can hold a secret. A new one is private, and one that is replaced is hidden from other users.
//   - An Update keeps what belongs to one machine (ownKeys), and a copy of each file that it replaces.
package configdir
