package observer

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"unsafe"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
)

// A ring reads a BPF ring buffer in place (kernel/bpf/ringbuf.c), for one goroutine.
//
// Package ringbuf of cilium/ebpf waits in a system call. That keeps Go's processor from the
// goroutines which an event has just woken. A ring waits in Go's network poller.
type ring struct {
	file   *os.File
	poller syscall.RawConn
	// ready is the method value hasRecord, allocated once.
	ready func(uintptr) bool

	// mu keeps close from unmapping the memory while progress reads it.
	mu sync.Mutex
	// consumer and producer are mappings that each start with a position, in bytes.
	consumer, producer []byte
	// data is mapped twice in a row, so that no record wraps.
	data    []byte
	readPos atomic.Uint64
}

func openRing(m *ebpf.Map) (*ring, error) {
	fd, err := unix.FcntlInt(uintptr(m.FD()), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open ring %v: %w", m, err)
	}
	r, page := new(ring), os.Getpagesize()
	var errs [4]error
	errs[0] = unix.SetNonblock(fd, true)
	r.file = os.NewFile(uintptr(fd), m.String())
	r.poller, errs[1] = r.file.SyscallConn()
	r.consumer, errs[2] = unix.Mmap(fd, 0, page, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	r.producer, errs[3] = unix.Mmap(fd, int64(page), page+2*int(m.MaxEntries()), unix.PROT_READ, unix.MAP_SHARED)
	if err := errors.Join(errs[:]...); err != nil {
		// close fails for the parts that are not mapped.
		_ = r.close()
		return nil, fmt.Errorf("map ring %v: %w", m, err)
	}
	r.data, r.ready = r.producer[page:], r.hasRecord
	r.readPos.Store(position(r.consumer).Load())
	return r, nil
}

func position(page []byte) *atomic.Uint64 { return (*atomic.Uint64)(unsafe.Pointer(&page[0])) }

// recordAt returns a reserved record, or nil while a program writes it. The programs discard none.
func (r *ring) recordAt(at uint64) []byte {
	b := r.data[at&uint64(len(r.data)/2-1):]
	size := (*atomic.Uint32)(unsafe.Pointer(&b[0])).Load()
	if size&unix.BPF_RINGBUF_BUSY_BIT != 0 {
		return nil
	}
	return b[unix.BPF_RINGBUF_HDR_SZ:][:size]
}

// drain passes the present records to fn, which must not keep or change them. It reports
// false if it stopped at an unfinished one.
//
// The last record stays in the ring until release. The kernel signals only the first record
// of an empty ring, so a busy ring costs no interrupts.
func (r *ring) drain(fn func([]byte)) bool {
	at, end := r.readPos.Load(), position(r.producer).Load()
	for at < end {
		b := r.recordAt(at)
		if b == nil {
			break
		}
		position(r.consumer).Store(at)
		fn(b)
		at += uint64(unix.BPF_RINGBUF_HDR_SZ+len(b)+7) &^ 7
	}
	r.readPos.Store(at)
	return at == end
}

func (r *ring) release() { position(r.consumer).Store(r.readPos.Load()) }

// wait blocks until there is a record, or the deadline of r.file passes.
func (r *ring) wait() error { return r.poller.Read(r.ready) }

func (r *ring) hasRecord(uintptr) bool {
	// Release first, or the signal for the next record could be missed.
	r.release()
	at := r.readPos.Load()
	return at < position(r.producer).Load() && r.recordAt(at) != nil
}

// progress returns the bytes written and drained so far. Any goroutine may call it.
func (r *ring) progress() (written, read uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if read = r.readPos.Load(); r.data == nil {
		return read, read
	}
	return position(r.producer).Load(), read
}

func (r *ring) close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.data != nil {
		r.release()
		r.data = nil
	}
	return errors.Join(unix.Munmap(r.producer), unix.Munmap(r.consumer), r.file.Close())
}
