package conntrack

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nl"
)

// eventBufferSize has room for some thousand events.
const eventBufferSize = 4 << 20

// A Table is the connection tracking of the network namespace in which it was opened. It is safe for
// concurrent use, and its requests do not allocate.
type Table struct {
	events *netlink.Conn

	mu  sync.Mutex
	fd  int
	buf [4096]byte
}

// Open opens the table.
func Open() (*Table, error) {
	// By default the kernel reports only the entries that it created while somebody listened.
	events, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{Groups: 1 << (unix.NFNLGRP_CONNTRACK_DESTROY - 1)})
	if err != nil {
		return nil, fmt.Errorf("listen to connection tracking: %w", err)
	}
	_ = events.SetReadBuffer(eventBufferSize) // WatchRemovals reports what a smaller buffer loses.
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_NETFILTER)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open connection tracking: %w", err), events.Close())
	}
	return &Table{events: events, fd: fd}, nil
}

// Close closes the sockets. The entries stay.
func (t *Table) Close() error { return errors.Join(t.events.Close(), unix.Close(t.fd)) }

// Find returns the entry that has the tuple in either direction. The error is unix.ENOENT if there
// is none.
func (t *Table) Find(tuple Tuple) (Entry, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.askLocked(t.beginRequestLocked(MessageGet, 0, tuple))
}

// Delete removes the entry that Find would return.
func (t *Table) Delete(tuple Tuple) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, err := t.askLocked(t.beginRequestLocked(messageDelete, unix.NLM_F_ACK, tuple))
	return err
}

// CreateSourceNAT creates an entry that translates the source only. IPVS must translate the
// destination. The error is unix.EEXIST if an entry has one of the tuples, and unix.ENOMEM if the
// table is full.
func (t *Table) CreateSourceNAT(e *Entry) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	request := t.beginRequestLocked(messageNew, unix.NLM_F_ACK|unix.NLM_F_CREATE|unix.NLM_F_EXCL, e.Original)
	_, err := t.askLocked(appendState(appendSourceNAT(request, e), e))
	return err
}

// Update sets the state and the timeout of an entry.
func (t *Table) Update(e *Entry) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, err := t.askLocked(appendState(t.beginRequestLocked(messageNew, unix.NLM_F_ACK, e.Original), e))
	return err
}

func (t *Table) beginRequestLocked(kind, flags uint16, tuple Tuple) []byte {
	b, _ := nl.BeginMessage(t.buf[:0], nl.Header{Type: kind, Flags: unix.NLM_F_REQUEST | flags})
	b = append(b, byte(nl.FamilyOf(tuple.From.Addr())), unix.NFNETLINK_V0, 0, 0)
	return appendTuple(b, attrTupleOrig, tuple)
}

// askLocked sends a request that gets one answer. The kernel answers during the write.
func (t *Table) askLocked(request []byte) (Entry, error) {
	if _, err := unix.Write(t.fd, nl.EndMessage(request, 0)); err != nil {
		return Entry{}, err
	}
	n, err := unix.Read(t.fd, t.buf[:])
	if err != nil {
		return Entry{}, err
	}
	h, body, _, isWhole := nl.CutMessage(t.buf[:n])
	switch code := int32(nl.AttrValue(body).Uint32()); {
	case !isWhole:
		return Entry{}, unix.EBADMSG
	case h.Type != unix.NLMSG_ERROR:
		return ParseEntry(body), nil
	case code < 0:
		return Entry{}, unix.Errno(-code)
	}
	return Entry{}, nil
}

// WatchRemovals calls onRemoved for each entry that leaves the table, and onLoss if the kernel has
// dropped such reports. It returns nil when ctx ends.
func (t *Table) WatchRemovals(ctx context.Context, onRemoved func(Entry), onLoss func()) error {
	socket, err := t.events.SyscallConn()
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { t.events.SetReadDeadline(time.Unix(1, 0)) })()
	var buf [len(t.buf)]byte
	hasLostEvents := false
	err = socket.Read(func(fd uintptr) (isDone bool) {
		for ctx.Err() == nil {
			n, err := unix.Read(int(fd), buf[:])
			switch {
			case err == nil:
				_, body, _, _ := nl.CutMessage(buf[:n])
				onRemoved(ParseEntry(body))
			case err == unix.ENOBUFS:
				// The kernel goes on dropping events until the socket is empty.
				hasLostEvents = true
			case hasLostEvents:
				hasLostEvents = false
				onLoss()
			default:
				return false
			}
		}
		return true
	})
	if ctx.Err() != nil {
		return nil
	}
	return fmt.Errorf("listen to connection tracking: %w", err)
}
