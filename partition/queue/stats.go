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

// stats has the packet counters of user space.
type stats struct {
	malformed, neighbour, superseding, superseded, silenced atomic.Uint64

	// flushed counts the packets that we accepted after the kernel had dropped them.
	flushed atomic.Uint64
	buckets []bucketStats
}

type bucketStats struct{ openOurs, openForeign, restOurs, restForeign atomic.Uint64 }

// Stats returns the counters of the kernel and of user space.
func (f *Filter) Stats() (nft.Stats, error) {
	s, err := f.table.Stats()
	if err != nil {
		return s, err
	}
	own := &f.share.stats
	s.Malformed += own.malformed.Load()
	s.Neighbour += own.neighbour.Load()
	s.Superseding += own.superseding.Load()
	s.Superseded += own.superseded.Load()
	s.Silenced += own.silenced.Load()
	s.Flushed = own.flushed.Load()
	buckets, err := f.Buckets()
	if err != nil {
		return s, err
	}
	for _, b := range buckets {
		s.Foreign += b.OpenForeign + b.RestForeign
	}
	f.share.mu.RLock()
	s.Open, s.Rest = f.share.buckets.Open, f.share.buckets.Rest
	f.share.mu.RUnlock()
	s.Settling = f.share.settlingAt(time.Now())
	s.Waiting, s.Overruns, err = f.readQueueCounts()
	return s, err
}

// Buckets returns the counters of each bucket.
func (f *Filter) Buckets() ([]nft.BucketStats, error) {
	all := make([]nft.BucketStats, len(f.share.stats.buckets))
	for i := range all {
		b := &f.share.stats.buckets[i]
		all[i] = nft.BucketStats{
			OpenOurs: b.openOurs.Load(), OpenForeign: b.openForeign.Load(),
			RestOurs: b.restOurs.Load(), RestForeign: b.restForeign.Load(),
		}
	}
	return all, nil
}

// readQueueCounts returns how many packets wait for a verdict, and how many were dropped
// because a queue or its socket was full.
func (f *Filter) readQueueCounts() (waiting, dropped uint64, err error) {
	// A line has about 60 characters, and a namespace has few queues.
	buf := make([]byte, 1<<16)
	n, err := f.procFile.ReadAt(buf, 0)
	if n == 0 && err != nil && len(f.readers) > 0 {
		return 0, 0, fmt.Errorf("queue: %w", err)
	}
	first, last := uint64(f.queues.First), uint64(f.queues.First+f.queues.N)
	lines := bufio.NewScanner(bytes.NewReader(buf[:n]))
	for lines.Scan() {
		q, ok := parseQueueCounts(lines.Bytes())
		if ok && q.number >= first && q.number <= last {
			waiting += q.waiting
			dropped += q.dropped
		}
	}
	return waiting, dropped, nil
}

// queueCounts is one parsed line of /proc/net/netfilter/nfnetlink_queue (seq_show in
// net/netfilter/nfnetlink_queue.c). The columns are the queue's number, its reader's port, the
// waiting packets, the copy mode, the copy range, the drops by the queue, the drops by the
// socket, the last packet ID, and 1.
type queueCounts struct{ number, waiting, dropped uint64 }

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
