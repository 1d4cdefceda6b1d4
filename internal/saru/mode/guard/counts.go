package guard

import (
	"github.com/google/nftables"
	"github.com/google/nftables/expr"
)

// These are the names of the table's counters.
const (
	counterHeld       = "held"
	counterSent       = "sent"
	counterOverflowed = "overflowed"
)

// Counts says what became of the host's answers to unknown connections, in packets.
type Counts struct {
	// Held were dropped during their delay.
	Held uint64
	// Sent left after their delay: no entry had arrived.
	Sent uint64
	// Overflowed were dropped because the sets were full.
	Overflowed uint64
}

func (c Counts) plus(d Counts) Counts {
	return Counts{c.Held + d.Held, c.Sent + d.Sent, c.Overflowed + d.Overflowed}
}

// Counts returns the totals since Open. They never fall. If another program removes the table,
// they lack what happened since the previous call.
func (g *Guard) Counts() Counts {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.readCounters()
	return g.countsOfFormerTables.plus(g.counts)
}

// readCounters leaves the counts as they are if the table cannot be read.
func (g *Guard) readCounters() {
	if g.nft == nil || !g.hasCounters {
		return
	}
	objects, _ := g.nft.GetNamedObjects(g.table.Table)
	fields := map[string]*uint64{counterHeld: &g.counts.Held, counterSent: &g.counts.Sent, counterOverflowed: &g.counts.Overflowed}
	for _, o := range objects {
		if named, ok := o.(*nftables.NamedObj); ok && fields[named.Name] != nil {
			if counter, ok := named.Obj.(*expr.Counter); ok {
				*fields[named.Name] = max(*fields[named.Name], counter.Packets)
			}
		}
	}
}
