// Package settings defines checkd's TOML file, and validates it into the
// configuration that package health works with. The readers of other programs' files
// produce the same File, so every format passes the same validation.
//
// What must hold:
//
//   - A file is accepted whole or not at all.
//   - Every error and remark names its file and line. None quotes a password.
//   - The result does not depend on the order of a resolver's answers.
//   - Ranges are bounded: a short file cannot exhaust the memory.
package settings
