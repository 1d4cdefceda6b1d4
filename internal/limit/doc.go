// Package limit bounds the resources that strangers can use: connections, descriptors
// and processor time.
//
// What must hold: a limit refuses or delays only strangers' own requests, and
// each refusal is counted. docs/reference.md lists all limits.
package limit
