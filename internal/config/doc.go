// Package config reads configuration files strictly, in any editor's encoding, and
// explains each error in one line. It also has the kinds of error that decide a program's
// exit status, and the default names of nodes.
//
// What must hold: an unknown key, a value of the wrong type and a value out of
// range are all errors that name the file, the place, the value and the remedy.
// Such errors end a program with exit status 2 before it has changed anything.
//
//	errors.go       bad input, "not ready", and the exit status
//	load.go         reading and decoding a file
//	migrate.go      bringing a stored file of any release to today's spelling
//	migration_rules.go  the table of those rules; add one here
//	toml_sections.go    the sections and keys that the rules see
//	toml_limits.go  the limits of TOML, checked before it is parsed
//	toml_keys.go    one pass that finds unknown and repeated keys
//	toml_batches.go decoding thousands of named sections in linear time
//	encoding.go     UTF-16, byte order marks and line ends
//	values.go       durations, names, socket paths and interfaces
//	hex.go          bytes in hexadecimal digits
//	syntax_hint.go  remedies for lines that are not TOML
//	key_hint.go     remedies for unknown, repeated and mistyped keys
//	secret.go       files with secrets, and lines that errors must not quote
//	nodename.go     default names, and which syncd belongs to which saru
package config
