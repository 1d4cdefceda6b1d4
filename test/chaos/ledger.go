package chaos

import (
	"fmt"
	"slices"
	"sync"
	"time"
)

// A ledger numbers the clients' datagrams, and finds those that servers get twice.
type ledger struct {
	clock func() time.Duration

	mu sync.Mutex
	// serverOf has the index of the server that got each datagram first, or -1.
	serverOf   []int
	duplicates []duplicate
}

// A duplicate is a datagram's second arrival at a server, so two directors have accepted it.
type duplicate struct {
	at            time.Duration
	first, second int
}

func (d duplicate) String() string {
	return fmt.Sprintf("at %s the servers %d and %d got the same datagram", seconds(d.at), d.first+1, d.second+1)
}

func (l *ledger) nextNumber() uint32 {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.serverOf = append(l.serverOf, -1)
	return uint32(len(l.serverOf) - 1)
}

func (l *ledger) recordArrival(number uint32, server int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case int(number) >= len(l.serverOf):
		// No client has sent this datagram.
	case l.serverOf[number] < 0:
		l.serverOf[number] = server
	default:
		l.duplicates = append(l.duplicates, duplicate{l.clock(), l.serverOf[number], server})
	}
}

func (l *ledger) duplicatesSince(t time.Duration) []duplicate {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(l.duplicates), func(d duplicate) bool { return d.at < t })
}
