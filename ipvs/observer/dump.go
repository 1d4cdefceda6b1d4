package observer

import (
	"errors"
	"fmt"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"saru/ipvs/usersync"
)

const (
	// resizePollInterval is how often Dump checks whether a resize of the table has ended, and
	// resizeTimeout is how long it waits for that.
	resizePollInterval = 5 * time.Millisecond
	resizeTimeout      = time.Minute
	// maxDumpRestarts is how often one Dump starts again because the kernel resized the table.
	// Growth from the smallest size to the largest takes 19 doublings.
	maxDumpRestarts = 32
)

// locateConnTable lets the programs find the kernel's table.
func (o *Observer) locateConnTable() error {
	result, err := o.bpf.Programs["locate"].Run(&ebpf.RunOptions{})
	switch errno := unix.Errno(result); {
	case err != nil:
		return unavailableErrorf("cannot find the connection table: %w; %s", err, upgradeRemedy)
	case errno == unix.EPERM:
		return unavailableErrorf("finding the connection table needs CAP_SYSLOG: %w; grant it, and set kernel.kptr_restrict below 2", errno)
	case errno != 0:
		return unavailableErrorf("the kernel has no symbol ip_vs_conn_tab; use a kernel built with CONFIG_KALLSYMS_ALL")
	}
	return nil
}

// Dump calls fn with each entry of the table, in linear time. The record is valid during the
// call only. Unless pace is nil, Dump calls it before it reads each chunk. It stops at an
// error of either. Neither holds up the kernel or another Dump.
//
// This is no snapshot: when IPVS moves an entry to another bucket, its neighbours may be
// missed or repeated. So may those of a chain that is longer than a chunk. If the kernel
// resizes the table, Dump waits for the new one and lists it from its start. That repeats
// entries, and misses none.
func (o *Observer) Dump(pace func() error, fn func(*usersync.Record) error) error {
	return o.dump(dumpChunk{}, pace, fn)
}

// DumpOpen is like Dump, but leaves out the closed TCP connections that local packets have
// touched. These are most of a busy director's table.
func (o *Observer) DumpOpen(pace func() error, fn func(*usersync.Record) error) error {
	return o.dump(dumpChunk{omitsClosed: true}, pace, fn)
}

func (o *Observer) dump(s dumpChunk, pace func() error, fn func(*usersync.Record) error) error {
	dec := decoder{kernelHZ: o.kernelHZ}
	for s.result != listDone {
		if pace != nil {
			if err := pace(); err != nil {
				return err
			}
		}
		if err := o.listNextChunk(&s); err != nil {
			return fmt.Errorf("list IPVS connections: %w", err)
		}
		if s.result == listTableResizing {
			time.Sleep(resizePollInterval)
		}
		for rest := s.records; len(rest) > 0; {
			r, size, err := dec.decode(rest)
			if err == nil {
				err = fn(r)
			}
			if err != nil {
				return err
			}
			rest = rest[size:]
		}
	}
	return nil
}

// A listResult is the return value of the BPF program "list".
type listResult uint32

const (
	listHasMore listResult = iota
	listDone
	// listTableResizing means that nothing was listed, because entries are moving to a new table.
	listTableResizing
)

// A tableCursor is the place in the kernel's table at which the BPF program "list" goes on. It
// has the table's generation, which changes with a resize, a bucket, and the number of entries
// already passed in that bucket's chain.
type tableCursor struct{ Generation, Bucket, EntriesPassed uint32 }

// A dumpChunk holds the records of some buckets, and the progress of its Dump.
type dumpChunk struct {
	records    []byte
	nextCursor tableCursor
	result     listResult
	// omitsClosed is set for DumpOpen.
	omitsClosed bool

	// resizeRestarts counts the tables that were replaced while they were listed.
	resizeRestarts int
	// resizePolls counts the consecutive attempts that found the table being resized.
	resizePolls int
}

// listNextChunk replaces s with the chunk that follows it.
func (o *Observer) listNextChunk(s *dumpChunk) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	shared := o.bpf.Variables["cursor"]
	if err := errors.Join(shared.Set(s.nextCursor), o.bpf.Variables["omit_closed"].Set(s.omitsClosed)); err != nil {
		return err
	}
	result, err := o.bpf.Programs["list"].Run(&ebpf.RunOptions{})
	if err != nil {
		return err
	}
	s.records = s.records[:0]
	o.dumpRing.drain(func(record []byte) { s.records = append(s.records, record...) })
	o.dumpRing.commitReadPos()
	var next tableCursor
	if err := shared.Get(&next); err != nil {
		return err
	}
	return s.advance(listResult(result), next)
}

// advance records the outcome of one run of the BPF program "list". It returns an error if the
// Dump would never end.
func (c *dumpChunk) advance(result listResult, next tableCursor) error {
	from := c.nextCursor
	c.result, c.nextCursor = result, next
	if result == listTableResizing {
		c.resizePolls++
		if c.resizePolls > int(resizeTimeout/resizePollInterval) {
			return fmt.Errorf("the kernel has been resizing the table for more than %v", resizeTimeout)
		}
		return nil
	}
	c.resizePolls = 0
	if next.Generation != from.Generation && from != (tableCursor{}) {
		c.resizeRestarts++
	}
	switch {
	case result == listDone:
	case c.resizeRestarts > maxDumpRestarts:
		return fmt.Errorf("the kernel resized the table %d times meanwhile", c.resizeRestarts)
	case next == from:
		return fmt.Errorf("cannot read beyond entry %d of bucket %d", from.EntriesPassed, from.Bucket)
	}
	return nil
}
