package observer

import (
	"errors"
	"fmt"
	"math"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"unsafe"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
)

// A ring reads a BPF ring buffer in place (kernel/bpf/ringbuf.c), for one goroutine at a time.
//
// Package ringbuf of cilium/ebpf is not used, because it waits in a blocking system call. The
// Go scheduler then leaves the goroutines that an event has just woken without a processor.
// This type waits in Go's network poller.
type ring struct {
	file   *os.File
	poller syscall.RawConn

	// mu keeps close from unmapping the memory while progress reads it.
	mu sync.Mutex
	// consumerPage and producerPages are the ring's memory mappings. They begin with the read
	// and the write position, in bytes.
	consumerPage, producerPages []byte
	// data has the ring and then its first page again, so that no record wraps. The kernel offers
	// the whole ring twice, but every record is smaller than a page.
	data []byte
	// size is that of the ring in bytes, a power of two.
	size    uint64
	readPos atomic.Uint64
	// Between readPos and lookaheadPos, only the expiries are still unread.
	lookaheadPos uint64
}

func openRing(m *ebpf.Map) (*ring, error) {
	fd, err := unix.FcntlInt(uintptr(m.FD()), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open ring %v: %w", m, err)
	}
	r := &ring{size: uint64(m.MaxEntries())}
	page := os.Getpagesize()
	var errs [4]error
	errs[0] = unix.SetNonblock(fd, true)
	r.file = os.NewFile(uintptr(fd), m.String())
	r.poller, errs[1] = r.file.SyscallConn()
	r.consumerPage, errs[2] = unix.Mmap(fd, 0, page, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	r.producerPages, errs[3] = unix.Mmap(fd, int64(page), page+int(r.size)+page, unix.PROT_READ, unix.MAP_SHARED)
	if err := errors.Join(errs[:]...); err != nil {
		// close fails for the parts that are not mapped.
		_ = r.close()
		return nil, fmt.Errorf("map ring %v: %w", m, err)
	}
	r.data = r.producerPages[page:]
	r.readPos.Store(ringPositionIn(r.consumerPage).Load())
	return r, nil
}

func ringPositionIn(page []byte) *atomic.Uint64 { return (*atomic.Uint64)(unsafe.Pointer(&page[0])) }

// recordAt returns the record at the position at, or nil while a BPF program is still writing
// it. The programs never discard a record, so that flag needs no check.
func (r *ring) recordAt(at uint64) []byte {
	b := r.data[at&(r.size-1):]
	size := (*atomic.Uint32)(unsafe.Pointer(&b[0])).Load()
	if size&unix.BPF_RINGBUF_BUSY_BIT != 0 {
		return nil
	}
	return b[unix.BPF_RINGBUF_HDR_SZ:][:size]
}

// publishInterval is how many bytes drain reads before it gives their room back.
const publishInterval = 4096

// drain passes the present records to fn, which must not keep or change them. It reports
// false if it stopped at an unfinished one.
//
// The last records count as unread until commitReadPos. The kernel wakes the reader only for
// the first record of an empty ring, so a busy ring costs no interrupts.
func (r *ring) drain(fn func([]byte)) bool { return r.drainUpTo(math.MaxInt, fn) }

// drainUpTo is like drain, but passes at most maxExpiries expiries. The others stay in the ring,
// and all other records overtake them. It then reports false.
func (r *ring) drainUpTo(maxExpiries int, fn func([]byte)) bool {
	at, end := r.readPos.Load(), ringPositionIn(r.producerPages).Load()
	for published := at; at < end; {
		b := r.recordAt(at)
		if b == nil || maxExpiries == 0 {
			break
		}
		if at-published >= publishInterval {
			ringPositionIn(r.consumerPage).Store(at)
			published = at
		}
		if isExpiry(b) {
			maxExpiries--
			fn(b)
		} else if at >= r.lookaheadPos {
			fn(b)
		}
		at += sizeInRing(b)
	}
	r.readPos.Store(at)
	r.lookaheadPos = max(r.lookaheadPos, at)
	r.lookAhead(end, fn)
	return at == end
}

// lookAhead passes the records before the position end to fn, except for expiries.
func (r *ring) lookAhead(end uint64, fn func([]byte)) {
	for r.lookaheadPos < end {
		b := r.recordAt(r.lookaheadPos)
		if b == nil {
			return
		}
		if !isExpiry(b) {
			fn(b)
		}
		r.lookaheadPos += sizeInRing(b)
	}
}

// hasBacklog reports whether drainUpTo has left records behind.
func (r *ring) hasBacklog() bool { return r.readPos.Load() < r.lookaheadPos }

func sizeInRing(record []byte) uint64 { return uint64(unix.BPF_RINGBUF_HDR_SZ+len(record)+7) &^ 7 }

func (r *ring) commitReadPos() { ringPositionIn(r.consumerPage).Store(r.readPos.Load()) }

// hasRecord reports whether a record is unread. It may still be unfinished. If there is none,
// the kernel signals the next one.
func (r *ring) hasRecord() bool {
	// The kernel signals a new record only if the ring looks empty. So publish the read
	// position first, or that signal could be missed.
	r.commitReadPos()
	return r.readPos.Load() < ringPositionIn(r.producerPages).Load()
}

// progress returns the bytes written and drained so far. Any goroutine may call it.
func (r *ring) progress() (written, read uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	read = r.readPos.Load()
	if r.data == nil {
		return read, read
	}
	return ringPositionIn(r.producerPages).Load(), read
}

func (r *ring) close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.data != nil {
		r.commitReadPos()
		r.data = nil
	}
	return errors.Join(unix.Munmap(r.producerPages), unix.Munmap(r.consumerPage), r.file.Close())
}
