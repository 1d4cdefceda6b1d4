package nft

import (
	"net"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"saru/partition"
)

// Stats holds the kernel's packet counts since Open, and the filter's current state.
type Stats struct {
	// Accepted counts the admitted packets. A fragmented datagram counts once, after
	// reassembly.
	Accepted uint64
	// Fragments counts the fragments that were let in for reassembly.
	Fragments uint64
	// Foreign counts the packets dropped because their bucket is another director's.
	Foreign uint64
	// Flood counts the fragments dropped beyond the limit of Config.Fragments.
	Flood uint64
	// Pieces counts the fragments dropped because the kernel had not reassembled them.
	Pieces uint64
	// Malformed counts the packets dropped because they end before the deciding fields.
	Malformed uint64
	// Broadcast counts the packets dropped because they came in an Ethernet broadcast, which
	// all directors get.
	Broadcast uint64
	// Lapsed counts the packets of our buckets that were dropped for lack of a lease.
	Lapsed uint64
	// Own counts the packets for a VIP that came to the interface's own MAC. They are served.
	Own uint64
	// Neighbour counts the neighbour discovery messages, which are left to packet sockets.
	Neighbour uint64
	// Superseding counts those of the Foreign packets that open a flow in a moving bucket. The
	// bucket's other director gets that flow.
	Superseding uint64
	// Superseded counts the packets dropped because another director had opened their flow
	// while its bucket moved.
	Superseded uint64
	// Silenced counts the resets and SCTP packets that were dropped to protect an unknown
	// connection.
	Silenced uint64
	// Leaks counts the real servers' packets that were dropped because nothing translated
	// them.
	Leaks uint64
	// Bypassing counts, with Config.Own, the short packets that were dropped because they reached a VIP
	// past the Forwarder. AddCounts leaves it out, since another backend may serve such packets.
	Bypassing uint64
	// Armed counts the heartbeats that were armed.
	Armed uint64
	// Confirmed counts the renewals of the lease.
	Confirmed uint64

	// Waiting is the number of packets that wait for a verdict now. It and the next two fields
	// are zero without Config.Queues.
	Waiting uint64
	// Overruns counts the packets dropped because user space did not keep up.
	Overruns uint64
	// Flushed counts the packets of our buckets that were dropped because the kernel emptied
	// their queue.
	Flushed uint64

	// Bytes sums the IP lengths of all decided packets, including other directors'. All
	// directors on the LAN count the same within about 4 %, since a receiver that merges
	// segments counts only one header. It is zero with Config.Queues.
	Bytes uint64

	// OwnSender is the last host that sent to the interface's own MAC within an hour, or nil.
	OwnSender net.HardwareAddr
	// Open has the buckets whose new flows are admitted.
	Open partition.Set
	// Rest has the buckets whose established flows are admitted.
	Rest partition.Set
	// Settling has the buckets whose unknown connections get no reset at present; see
	// Filter.Settle.
	Settling partition.Set
	// LeaseLeft is the time until the lease ends, or zero if it has expired.
	LeaseLeft time.Duration
	// Intact is set if no other program has changed the filter, as Verify reports.
	Intact bool
}

// AddCounts adds the counts of an earlier filter to those of s.
func (s *Stats) AddCounts(earlier *Stats) {
	s.Accepted += earlier.Accepted
	s.Fragments += earlier.Fragments
	s.Foreign += earlier.Foreign
	s.Flood += earlier.Flood
	s.Pieces += earlier.Pieces
	s.Malformed += earlier.Malformed
	s.Broadcast += earlier.Broadcast
	s.Lapsed += earlier.Lapsed
	s.Own += earlier.Own
	s.Neighbour += earlier.Neighbour
	s.Superseding += earlier.Superseding
	s.Superseded += earlier.Superseded
	s.Silenced += earlier.Silenced
	s.Leaks += earlier.Leaks
	s.Armed += earlier.Armed
	s.Confirmed += earlier.Confirmed
	s.Overruns += earlier.Overruns
	s.Flushed += earlier.Flushed
	s.Bytes += earlier.Bytes
}

// counterValues holds the named counters, in the order of counterNames.
type counterValues [len(counterNames)]uint64

// BucketStats counts one bucket's packets since Open. Packets count as ours even if they were
// then dropped as superseded or for lack of a lease. Some packets are missed while the
// bucket's map element is replaced.
type BucketStats struct {
	// OpenOurs and OpenForeign count the packets that may open a flow (class partition.Open),
	// by whether the bucket was this director's or another's at the time.
	OpenOurs, OpenForeign uint64
	// RestOurs and RestForeign count the packets of established flows (class partition.Rest),
	// by whether this director admitted such flows in the bucket at the time.
	RestOurs, RestForeign uint64
}

func (s *BucketStats) add(c bucketCount) {
	open, rest := &s.OpenForeign, &s.RestForeign
	if c.holding == partition.Ours {
		open = &s.OpenOurs
	}
	if c.holding >= partition.InMotion {
		rest = &s.RestOurs
	}
	*open += c.packets[0]
	*rest += c.packets[1]
}

// Dropped returns how many packets the filter dropped, not counting Silenced and Leaks.
func (s *Stats) Dropped() uint64 {
	return s.Foreign + s.Superseded + s.Lapsed + s.Flood + s.Pieces + s.Malformed + s.Broadcast + s.Overruns + s.Flushed
}

// A bucketCount holds the counters of one bucket's elements in table.bucketCounters.
type bucketCount struct {
	holding partition.Holding
	// packets has the count for the map "open" at index 0, and that for the map "rest" at index
	// 1.
	packets [2]uint64
	// bytes is the sum over both sets.
	bytes uint64
}

// updateBucketCounts stores counters that were just read. If a bucket's holding has changed or
// a counter has decreased, its element was replaced, and the old element's counts are added to
// the totals.
func (f *Filter) updateBucketCounts(now []bucketCount) {
	for b, c := range now {
		if was := f.currentBucketCounts[b]; c.holding != was.holding || c.packets[0] < was.packets[0] || c.packets[1] < was.packets[1] {
			f.replacedBucketStats[b].add(was)
			f.replacedBucketBytes += was.bytes
		}
	}
	f.currentBucketCounts = now
}

func (f *Filter) totalBytesLocked() uint64 {
	sum := f.replacedBucketBytes
	for _, c := range f.currentBucketCounts {
		sum += c.bytes
	}
	return sum
}

// Buckets returns the counters of each bucket. It fails with ErrGone, or with the kernel's
// error.
func (f *Filter) Buckets() ([]BucketStats, error) {
	f.readMu.Lock()
	defer f.readMu.Unlock()
	if _, err := f.readBucketsWithRetry(); err != nil {
		return nil, f.wrapError("read buckets", err)
	}
	return f.bucketStatsLocked(), nil
}

func (f *Filter) bucketStatsLocked() []BucketStats {
	all := slices.Clone(f.replacedBucketStats)
	for b := range all {
		all[b].add(f.currentBucketCounts[b])
	}
	return all
}

// Stats reads the counters and the state from the kernel. It fails with ErrGone, or with the
// kernel's error.
func (f *Filter) Stats() (Stats, error) {
	s, err := f.readStats()
	if err == nil {
		s.Intact, err = f.Verify()
	}
	return s, err
}

func (f *Filter) readStats() (Stats, error) {
	var s Stats
	f.readMu.Lock()
	defer f.readMu.Unlock()
	if err := f.readCounters(); err != nil {
		return s, err
	}
	var bypassingServed uint64
	for i, to := range [...]*uint64{
		&s.Accepted, &s.Fragments, &s.Flood, &s.Pieces, &s.Malformed, &s.Broadcast, &s.Lapsed, &s.Own, &s.Neighbour,
		&s.Superseding, &s.Superseded, &s.Silenced, &s.Armed, &s.Confirmed, &s.Leaks, &s.Bypassing, &bypassingServed,
	} {
		*to = f.replacedTableCounts[i] + f.currentTableCounts[i]
	}
	s.Bypassing -= min(bypassingServed, s.Bypassing)
	d, err := f.readBucketsWithRetry()
	if err != nil {
		return s, f.wrapError("read buckets", err)
	}
	s.Open = d.Open
	s.Rest = d.Rest
	s.Bytes = f.totalBytesLocked()
	for _, b := range f.bucketStatsLocked() {
		s.Foreign += b.OpenForeign + b.RestForeign
	}
	if s.Settling, err = f.readSettlingBuckets(); err != nil {
		return s, f.wrapError("read buckets", err)
	}
	lease, err := f.readConn.GetSetElements(f.table.lease)
	if err != nil {
		return s, f.wrapError("read the lease", err)
	}
	for _, e := range lease {
		s.LeaseLeft = max(s.LeaseLeft, e.Expires)
	}
	if s.OwnSender, err = f.readLastOwnMACSender(); err != nil {
		return s, f.wrapError("read senders", err)
	}
	return s, nil
}

// readCounters reads the named counters.
func (f *Filter) readCounters() error {
	objs, err := f.readConn.GetNamedObjects(f.table.Table)
	if err != nil {
		return f.wrapError("read counters", err)
	}
	if len(objs) == 0 {
		return f.wrapError("read counters", unix.ENOENT)
	}
	for _, o := range objs {
		named, _ := o.(*nftables.NamedObj)
		if named == nil {
			continue
		}
		counter, _ := named.Obj.(*expr.Counter)
		if i := slices.Index(counterNames[:], named.Name); i >= 0 && counter != nil {
			f.currentTableCounts[i] = counter.Packets
		}
	}
	return nil
}

// readLastOwnMACSender returns the last host that sent to the interface's own MAC, or nil.
func (f *Filter) readLastOwnMACSender() (sender net.HardwareAddr, err error) {
	senders, err := f.readConn.GetSetElements(f.table.ownMACSenders)
	if err != nil {
		return nil, err
	}
	var newest time.Duration
	for _, e := range senders {
		if e.Expires > newest && len(e.Key) >= 6 {
			newest, sender = e.Expires, e.Key[:6]
		}
	}
	return sender, nil
}
