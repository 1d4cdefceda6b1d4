package core

import (
	"slices"
	"time"
)

const (
	// Repair sends a peer about pushRecords records in each pushEvery.
	pushEvery   = 20 * time.Millisecond
	pushRecords = 1024

	// retention is how long notes and cancelled orders are kept. A director that stays
	// away for longer may bring a cancelled order back.
	retention = 35 * 24 * time.Hour
)

// write replaces a value on all directors. It reports false if there is no room.
func (c *Core) write(key Key, value string, now time.Time) bool {
	return c.publish(record{Key: key, standing: firm, value: value, since: now}, now)
}

// publish numbers a record, stores it and sends it. The serial exceeds all that this
// director has seen, so a wrong clock cannot make a version lose against its predecessor.
// The random step keeps two writers from giving versions of different ages the same serial.
func (c *Core) publish(r record, now time.Time) bool {
	r.serial = min(max(c.serial+1+c.random.Uint64N(1<<16), uint64(max(now.UnixMicro(), 0))), maxSerial)
	if !c.keep(r) {
		return false
	}
	for _, p := range c.peers {
		if c.shares(p, r.page()) {
			c.post(p, r.append(c.item[:0], now), now)
		}
	}
	return true
}

func (c *Core) merge(from *peer, w RecordItem, now time.Time) {
	r := record{w.Key, min(w.Standing, firm), w.Serial, w.Value, now.Add(-w.Age)}
	if !c.shares(from, r.page()) {
		c.Drop("other_config")
	} else if r.supersedes(c.store.records[r.Key]) && !r.expired(now) {
		c.keep(r)
	}
}

func (c *Core) keep(r record) bool {
	full := r.Kind == kindOrder && c.store.count[kindOrder] >= maxOrders || r.Kind == kindNote && c.store.count[kindNote] >= maxNotes
	switch {
	case full && c.store.records[r.Key] == nil:
		c.Drop("store_full")
	case !c.apply(&r):
		c.Drop("bad_record")
	default:
		c.store.put(r)
		c.serial = max(c.serial, r.serial)
		return true
	}
	return false
}

// apply puts a record into effect. It reports false, and changes nothing, if the value is
// invalid or the configuration has no use for it.
func (c *Core) apply(r *record) bool {
	switch r.Kind {
	case kindVerdict:
		return c.applyVerdict(r)
	case kindLoad:
		return c.applyLoad(r)
	case kindQuorum:
		return c.applyQuorum(r)
	case kindEndpoint:
		return c.applyEndpoint(r)
	case kindOrder:
		return c.applyOrder(r)
	case kindNote:
		return c.applyNote(r)
	}
	return false
}

func (r *record) expired(now time.Time) bool {
	if r.isWithdrawn() {
		return now.Sub(r.since) > withdrawnRetention
	}
	return now.Sub(r.since) > retention && (r.Kind == kindNote || r.Kind == kindOrder && r.isCancelled())
}

func (c *Core) expireRecords(now time.Time) {
	if now.Before(c.expiry) {
		return
	}
	c.expiry = now.Add(time.Minute)
	for _, r := range c.store.records {
		if r.expired(now) {
			c.store.remove(r)
		}
	}
}

// shares reports whether p and this director keep the same records in a page.
func (c *Core) shares(p *peer, page int) bool { return page >= groupPages || p.Config == c.self.Config }

// A pulledPage counts the beats in a row in which a page was pulled with the same sum.
type pulledPage struct {
	sum   uint32
	times int
}

// pull asks for each page that differs. It asks one peer, or a starting director would
// receive every record from all of them. After two pulls in vain it asks two.
func (c *Core) pull(now time.Time) {
	var sources []*peer
	for page, sum := range c.store.pageSums {
		sources = sources[:0]
		for _, p := range c.peers {
			if c.shares(p, page) && p.Sums[page] != sum && p.Sums[page] != 0 {
				sources = append(sources, p)
			}
		}
		pulled := &c.pulled[page]
		if len(sources) == 0 || pulled.sum != sum {
			*pulled = pulledPage{sum: sum}
		}
		if len(sources) == 0 {
			continue
		}
		pull := Pull{Page: uint8(page), Sums: c.store.bucketSums[page]}
		first := c.random.IntN(len(sources))
		c.post(sources[first], pull.Append(c.item[:0]), now)
		if pulled.times++; pulled.times > 2 && len(sources) > 1 {
			c.post(sources[(first+1)%len(sources)], pull.Append(c.item[:0]), now)
		}
	}
}

// compare queues the buckets that a pull asks for.
func (c *Core) compare(p *peer, pull *Pull) {
	page := int(pull.Page)
	if !c.shares(p, page) {
		c.Drop("other_config")
		return
	}
	for i, sum := range c.store.bucketSums[page] {
		if bucket := page*bucketsPerPage + i; sum != pull.Sums[i] && !slices.Contains(p.wanted, bucket) {
			p.wanted, c.urgent = append(p.wanted, bucket), true
		}
	}
}

// push sends the next of the buckets that p has pulled.
func (c *Core) push(p *peer, now time.Time) {
	if now.Sub(p.pushed) < pushEvery {
		return
	}
	for sent := 0; sent < pushRecords && len(p.wanted) > 0; p.wanted = p.wanted[1:] {
		for _, r := range c.store.buckets[p.wanted[0]] {
			c.post(p, r.append(c.item[:0], now), now)
			c.counters.Repairs++
			sent++
		}
		p.pushed = now
	}
}
