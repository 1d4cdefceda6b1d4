// Package trace streams the engine's updates to "syncd trace".
//
// # What must hold
//
//   - Without clients, tracing costs one atomic read.
//   - A slow client never delays the engine. It loses events, and learns how many.
//   - The number of clients and their buffers are bounded.
package trace
