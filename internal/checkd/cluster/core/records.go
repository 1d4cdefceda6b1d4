package core

import (
	"slices"
	"time"
)

const (
	// A peer that has asked for the records of differing buckets gets about recordBatchSize of
	// them in each recordBatchInterval.
	recordBatchInterval = 20 * time.Millisecond
	recordBatchSize     = 1024

	// recordRetention is how long notes and cancelled orders are kept. A director that stays
	// away for longer may bring a cancelled order back.
	recordRetention = 35 * 24 * time.Hour
)

// writeRecord replaces a value on all directors. It reports false if there is no room.
func (c *Core) writeRecord(key Key, value string, now time.Time) bool {
	return c.publishRecord(record{Key: key, precedence: precedenceNormal, value: value, writtenAt: now}, now)
}

// publishRecord numbers a record, stores it and sends it. The serial exceeds all that this
// director has seen, so a wrong clock cannot make a version lose against its predecessor.
// The random step keeps two writers from giving versions of different ages the same serial.
func (c *Core) publishRecord(r record, now time.Time) bool {
	r.serial = min(max(c.highestRecordSerial+1+c.random.Uint64N(1<<16), uint64(max(now.UnixMicro(), 0))), maxRecordSerial)
	return c.shareRecord(r, now)
}

// shareRecord stores and sends a record that has its serial.
func (c *Core) shareRecord(r record, now time.Time) bool {
	if !c.storeRecord(r) {
		return false
	}
	for _, p := range c.peers {
		if c.sharesPage(p, r.pageIndex()) {
			c.queueItem(p, r.appendItem(c.itemBuffer[:0], now), now)
		}
	}
	return true
}

// mergeRecord stores a peer's record if it supersedes this director's version.
func (c *Core) mergeRecord(from *peer, w RecordItem, now time.Time) {
	r := record{w.Key, min(w.Standing, precedenceNormal), w.Serial, w.Value, now.Add(-w.Age)}
	if !c.sharesPage(from, r.pageIndex()) {
		c.CountDrop("other_config")
	} else if r.supersedes(c.store.records[r.Key]) && !r.isExpired(now) && !c.overruleFailureFromSplit(from, &r, now) {
		c.storeRecord(r)
	}
}

// storeRecord puts a record into effect and stores it. It reports false if the record is
// invalid or there is no room.
func (c *Core) storeRecord(r record) bool {
	full := r.Kind == kindOrder && c.store.countByKind[kindOrder] >= maxOrders || r.Kind == kindNote && c.store.countByKind[kindNote] >= maxNotes
	switch {
	case full && c.store.records[r.Key] == nil:
		c.CountDrop("store_full")
	case !c.applyRecord(&r):
		c.CountDrop("bad_record")
	default:
		c.store.put(r)
		c.highestRecordSerial = max(c.highestRecordSerial, r.serial)
		return true
	}
	return false
}

// applyRecord puts a record into effect. It reports false, and changes nothing, if the value is
// invalid or the configuration has no use for it.
func (c *Core) applyRecord(r *record) bool {
	switch r.Kind {
	case kindVerdict:
		return c.applyVerdict(r)
	case kindLoad:
		return c.applyLoadRecord(r)
	case kindQuorum:
		return c.applyQuorumRecord(r)
	case kindEndpoint:
		return c.applyEndpointRecord(r)
	case kindOrder:
		return c.applyOrderRecord(r)
	case kindNote:
		return c.applyNoteRecord(r)
	}
	return false
}

func (r *record) isExpired(now time.Time) bool {
	if r.isWithdrawnEndpoint() {
		return now.Sub(r.writtenAt) > withdrawnEndpointRetention
	}
	return now.Sub(r.writtenAt) > recordRetention && (r.Kind == kindNote || r.Kind == kindOrder && r.isCancelledOrder())
}

func (c *Core) expireRecords(now time.Time) {
	if now.Before(c.nextRecordExpiryAt) {
		return
	}
	c.nextRecordExpiryAt = now.Add(time.Minute)
	for _, r := range c.store.records {
		if r.isExpired(now) {
			c.store.remove(r)
		}
	}
}

// sharesPage reports whether p and this director should hold the same records in a page of the
// store. The first configScopedPageCount pages are shared only by directors with the same
// configuration.
func (c *Core) sharesPage(p *peer, page int) bool {
	return page >= configScopedPageCount || p.Config == c.self.Config
}

// A pullAttempts counts the heartbeat intervals in a row in which a page was pulled while its
// local checksum stayed the same.
type pullAttempts struct {
	localChecksum uint32
	count         int
}

// pullDifferingPages asks for each page whose checksum differs from a peer's. It asks one
// peer, or a starting director would receive every record from all of them. After two pulls
// without effect it asks two peers.
func (c *Core) pullDifferingPages(now time.Time) {
	var sources []*peer
	for page, sum := range c.store.pageChecksums {
		sources = sources[:0]
		for _, p := range c.peers {
			if c.sharesPage(p, page) && p.Sums[page] != sum && p.Sums[page] != 0 {
				sources = append(sources, p)
			}
		}
		pulled := &c.pullAttemptsByPage[page]
		if len(sources) == 0 || pulled.localChecksum != sum {
			*pulled = pullAttempts{localChecksum: sum}
		}
		if len(sources) == 0 {
			continue
		}
		pull := PullRequest{Page: uint8(page), Sums: c.store.bucketChecksums[page]}
		first := c.random.IntN(len(sources))
		c.queueItem(sources[first], pull.Append(c.itemBuffer[:0]), now)
		pulled.count++
		if pulled.count > 2 && len(sources) > 1 {
			c.queueItem(sources[(first+1)%len(sources)], pull.Append(c.itemBuffer[:0]), now)
		}
	}
}

// handlePull queues the buckets of a page whose checksums differ from the peer's.
func (c *Core) handlePull(p *peer, pull *PullRequest) {
	page := int(pull.Page)
	if !c.sharesPage(p, page) {
		c.CountDrop("other_config")
		return
	}
	for i, sum := range c.store.bucketChecksums[page] {
		if bucket := page*bucketsPerPage + i; sum != pull.Sums[i] && !slices.Contains(p.requestedBuckets, bucket) {
			p.requestedBuckets, c.needsTick = append(p.requestedBuckets, bucket), true
		}
	}
}

// sendRequestedBuckets sends p the records of the next buckets that it has asked for, at most
// one batch in each recordBatchInterval.
func (c *Core) sendRequestedBuckets(p *peer, now time.Time) {
	if now.Sub(p.lastRecordBatchAt) < recordBatchInterval {
		return
	}
	for sent := 0; sent < recordBatchSize && len(p.requestedBuckets) > 0; p.requestedBuckets = p.requestedBuckets[1:] {
		for _, r := range c.store.buckets[p.requestedBuckets[0]] {
			c.queueItem(p, r.appendItem(c.itemBuffer[:0], now), now)
			c.counters.RecordsResent++
			sent++
		}
		p.lastRecordBatchAt = now
	}
}
