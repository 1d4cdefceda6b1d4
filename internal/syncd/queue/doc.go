// Package queue holds the mirror's entries that wait for one reader: the peers, the
// kernel, or legacy directors.
//
// # What must hold
//
//   - A writer never waits for the reader. The table's size bounds the queue.
//   - Urgent entries go before refreshes, and each lane keeps its order.
//   - Flushed returns only when all earlier entries are finished or gone.
package queue
