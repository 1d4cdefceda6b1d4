// Package limit bounds the resources that unauthenticated hosts can use: connections,
// descriptors and processor time.
//
// What must hold: a limit refuses or delays only the requests of those hosts, and each refusal
// is counted. docs/internals/strangers.md lists all limits.
package limit
