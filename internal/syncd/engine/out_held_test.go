package engine

import (
	"math/rand/v2"
	"testing"

	"saru/ipvs/usersync"
)

// The ring is full most of the time, so that it wraps and many cookies share a chain.
func TestHeldConnectionsAreFoundUntilTheyAreRemoved(t *testing.T) {
	var h heldConns
	rng := rand.New(rand.NewPCG(1, 2))
	isHeld := map[uint64]bool{}
	for range 8 * maxHeldConns {
		cookie := rng.Uint64N(4*maxHeldConns) * 0x1234567
		c := h.find(cookie)
		if (c != nil) != isHeld[cookie] || c != nil && c.event.Cookie != cookie {
			t.Fatalf("cookie %d, held: %t, found %+v", cookie, isHeld[cookie], c)
		}
		if c == nil && h.isFull() {
			c = h.oldest()
		}
		if c != nil {
			delete(isHeld, c.event.Cookie)
			h.remove(c)
			continue
		}
		h.add(&usersync.Record{Cookie: cookie})
		isHeld[cookie] = true
	}
	n := 0
	for range h.keys {
		n++
	}
	if n != len(isHeld) {
		t.Errorf("%d keys for %d connections", n, len(isHeld))
	}
}
