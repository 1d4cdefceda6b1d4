package observer

import (
	"fmt"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/ringbuf"
	"golang.org/x/sys/unix"

	"saru/ipvs/usersync"
)

// locateTable lets the programs find the kernel's table.
func (o *Observer) locateTable() error {
	result, err := o.bpf.Programs["locate"].Run(&ebpf.RunOptions{})
	switch errno := unix.Errno(result); {
	case err != nil:
		return unavailable("find the connection table: %w", err)
	case errno == unix.EPERM:
		return unavailable("finding the connection table needs CAP_SYSLOG, and kernel.kptr_restrict below 2: %w", errno)
	case errno != 0:
		return unavailable("this kernel has no symbol ip_vs_conn_tab; it lacks CONFIG_KALLSYMS_ALL, or is too new")
	}
	return o.bpf.Variables["buckets"].Get(&o.buckets)
}

// Dump calls fn with each entry of the table, in linear time. The record is valid during the
// call only. Unless pace is nil, Dump calls it before it reads each slice. It stops at an
// error of either. Neither holds up the kernel or another Dump.
//
// This is no snapshot: when IPVS moves an entry to another bucket, its neighbours may be
// missed or repeated.
func (o *Observer) Dump(pace func() error, fn func(*usersync.Record) error) error {
	dec := decoder{hz: o.hz}
	var s slice
	for s.next < o.buckets {
		if pace != nil {
			if err := pace(); err != nil {
				return err
			}
		}
		if err := o.list(&s); err != nil {
			return fmt.Errorf("list IPVS connections: %w", err)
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

// A slice holds the records of some buckets.
type slice struct {
	records []byte
	next    uint32 // the bucket after them
}

// list replaces s with the slice that follows it.
func (o *Observer) list(s *slice) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	next, err := o.bpf.Programs["list"].Run(&ebpf.RunOptions{Context: uint64(s.next)})
	if err != nil {
		return err
	}
	s.records = s.records[:0]
	var raw ringbuf.Record
	for o.listed.AvailableBytes() > 0 {
		if err := o.listed.ReadInto(&raw); err != nil {
			return err
		}
		s.records = append(s.records, raw.RawSample...)
	}
	if next == 0 {
		return fmt.Errorf("one of the %d buckets has too many entries; raise conn_tab_bits of ip_vs", o.buckets)
	}
	s.next = next
	return nil
}
