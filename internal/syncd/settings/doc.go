// Package settings reads syncd.toml into a [File], and validates it into [Settings].
//
// # What must hold
//
//   - Load does not look at the network, which may come later. LocateInterface does.
//   - An error is one line that names the key and the remedy.
//   - packaging/syncd.toml lists every key with its default.
//   - Keys that the file leaves open come from saru.toml; see package inherit.
//   - A reload applies a changed key, or [KeysNeedingRestart] names it.
//   - A parsed [Filter] never changes, so any goroutine may use it. An exception wins
//     over a listed service. A lookup does not walk the list, which may be long.
package settings
