package queue

import (
	"bufio"
	"bytes"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"saru/partition/nft"
)

// packetCounters counts the outcomes of the packets that user space decides. The fields of
// nft.Stats describe them.
type packetCounters struct {
	malformedPackets, neighbourDiscoveryPackets, supersedingOpens, supersededFlowDrops, resetsSuppressed atomic.Uint64

	// flushedPackets counts the packets that we accepted after the kernel had emptied their
	// queue, and so had dropped them.
	flushedPackets atomic.Uint64
	byBucket       []bucketPacketCounters
}

type bucketPacketCounters struct{ openingOurs, openingForeign, establishedOurs, establishedForeign atomic.Uint64 }

// Stats returns the counters of the kernel and of user space.
func (f *Filter) Stats() (nft.Stats, error) {
	s, err := f.table.Stats()
	if err != nil {
		return s, err
	}
	own := &f.share.counters
	s.Malformed += own.malformedPackets.Load()
	s.Neighbour += own.neighbourDiscoveryPackets.Load()
	s.Superseding += own.supersedingOpens.Load()
	s.Superseded += own.supersededFlowDrops.Load()
	s.Silenced += own.resetsSuppressed.Load()
	s.Flushed = own.flushedPackets.Load()
	buckets, err := f.Buckets()
	if err != nil {
		return s, err
	}
	for _, b := range buckets {
		s.Foreign += b.OpenForeign + b.RestForeign
	}
	f.share.mu.RLock()
	s.Open, s.Rest = f.share.appliedBuckets.Open, f.share.appliedBuckets.Rest
	f.share.mu.RUnlock()
	s.Settling = f.share.settlingBucketsAt(time.Now())
	s.Waiting, s.Overruns, err = f.readQueueCounts()
	return s, err
}

// Buckets returns the counters of each bucket.
func (f *Filter) Buckets() ([]nft.BucketStats, error) {
	all := make([]nft.BucketStats, len(f.share.counters.byBucket))
	for i := range all {
		b := &f.share.counters.byBucket[i]
		all[i] = nft.BucketStats{
			OpenOurs: b.openingOurs.Load(), OpenForeign: b.openingForeign.Load(),
			RestOurs: b.establishedOurs.Load(), RestForeign: b.establishedForeign.Load(),
		}
	}
	return all, nil
}

// readQueueCounts returns how many packets wait for a verdict, and how many were dropped
// because a queue or its socket was full.
func (f *Filter) readQueueCounts() (waiting, dropped uint64, err error) {
	// A line has about 60 characters, and a namespace has few queues.
	buf := make([]byte, 1<<16)
	n, err := f.queueStatsFile.ReadAt(buf, 0)
	if n == 0 && err != nil && len(f.readers) > 0 {
		return 0, 0, fmt.Errorf("queue: %w", err)
	}
	first, last := uint64(f.queues.First), uint64(f.queues.First+f.queues.N)
	lines := bufio.NewScanner(bytes.NewReader(buf[:n]))
	for lines.Scan() {
		q, ok := parseQueueCounts(lines.Bytes())
		if ok && q.queueNumber >= first && q.queueNumber <= last {
			waiting += q.waitingPackets
			dropped += q.droppedPackets
		}
	}
	return waiting, dropped, nil
}

// queueCounts is one parsed line of /proc/net/netfilter/nfnetlink_queue (seq_show in
// net/netfilter/nfnetlink_queue.c). The columns are the queue's number, its reader's port, the
// waiting packets, the copy mode, the copy range, the drops by the queue, the drops by the
// socket, the last packet ID, and 1.
type queueCounts struct{ queueNumber, waitingPackets, droppedPackets uint64 }

func parseQueueCounts(line []byte) (c queueCounts, ok bool) {
	var values [9]uint64
	fields := bytes.Fields(line)
	if len(fields) < len(values) {
		return c, false
	}
	for i := range values {
		v, err := strconv.ParseUint(string(fields[i]), 10, 64)
		if err != nil {
			return c, false
		}
		values[i] = v
	}
	return queueCounts{values[0], values[2], values[5] + values[6]}, true
}
