package services

import (
	"bytes"
	"context"
	"errors"
	"hash/crc32"
	"os"
	"time"

	"saru/internal/base/task"
)

const (
	// minWatchInterval is the shortest time between two polls of Watch.
	minWatchInterval = 50 * time.Millisecond
	// watchSleepToPollRatio limits the processor time of Watch: it sleeps this many times as
	// long as a poll takes.
	watchSleepToPollRatio = 200
	// serviceEditSettleTime is how long a program may take to add a service and its real servers. A
	// division for half of such an edit would delay the right one by seconds.
	serviceEditSettleTime = 10 * time.Millisecond
)

// Watch polls for changes of the services until ctx ends, because IPVS reports none. It begins
// once some share has LVS-NAT or a fast path. Under LVS-NAT, replies from a port that the division
// lacks reach the wrong director. A fast path goes on sending to a real server that was removed.
func (r *Reader) Watch(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-r.watchRequests:
		r.watch(ctx, (&procIPVSFile{path: "/proc/net/ip_vs"}).digest)
		return nil
	}
}

func (r *Reader) watch(ctx context.Context, readDigest func() (uint32, error)) {
	var last uint32
	var took time.Duration
	for every := minWatchInterval; task.AwaitNextPeriod(ctx, every); {
		start, before := time.Now(), took
		digest, err := readDigest()
		// This only slows the reaction: each DivisionUpdater still reads the services every
		// second.
		if err != nil {
			every = ReadInterval
			continue
		}
		took = time.Since(start)
		// One slow poll may only have been interrupted, so the faster of the last two counts.
		every = minWatchInterval + (watchSleepToPollRatio * min(took, before)).Truncate(minWatchInterval)
		if digest != last && task.Pause(ctx, serviceEditSettleTime) {
			last = digest
			r.signalChange()
		}
	}
}

// A procIPVSFile is the file that lists all services and real servers (ip_vs_info_seq_show in
// net/netfilter/ipvs/ip_vs_ctl.c). Netlink would take a request for each service.
type procIPVSFile struct {
	path string
	buf  bytes.Buffer
}

// digest returns a checksum of the table, without weights and counts of connections.
func (i *procIPVSFile) digest() (sum uint32, err error) {
	f, err := os.Open(i.path)
	if err != nil {
		return 0, err
	}
	i.buf.Reset()
	_, err = i.buf.ReadFrom(f)
	for line := range bytes.Lines(i.buf.Bytes()) {
		// A real server's line looks like "  -> 0A090015:1F54  Masq  1  20  3".
		if bytes.HasPrefix(line, []byte("  ->")) {
			line = bytes.TrimRight(line, "0123456789 \n")
		}
		sum = crc32.Update(sum, crc32.IEEETable, line)
	}
	return sum, errors.Join(err, f.Close())
}

// Changed returns a channel that is closed when Watch next finds a change. Services then
// returns the changed services.
func (r *Reader) Changed() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.changed == nil {
		r.changed = make(chan struct{})
	}
	return r.changed
}

func (r *Reader) signalChange() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.changed != nil {
		close(r.changed)
	}
	r.readAt, r.changed = time.Time{}, nil
}
