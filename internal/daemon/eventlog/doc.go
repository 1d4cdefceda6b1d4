// Package eventlog keeps the recent events of one share, for 'saru events'.
//
// What must hold:
//
//   - Memory is bounded: a new event replaces the oldest.
//   - A slow reader never delays a writer. It misses events, and sees the gap in Seq.
package eventlog
