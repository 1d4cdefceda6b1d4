package peer

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"time"

	"saru/conntable"
	"saru/internal/limit"
	"saru/internal/seal"
	"saru/internal/task"
)

// acceptPause is the pause after a failed accept.
const acceptPause = 100 * time.Millisecond

// A guest is a connection that has not yet proved that it has a key. Guests are
// limited in number and in time. A guest from a live peer's address counts only
// against that address, so strangers cannot lock peers out.
const (
	maxGuests     = 64 // strangers
	maxGuestsFrom = 8  // one address
	greetWithin   = 5 * time.Second
)

// guest classifies a connection by its remote address.
func (s *Session) guest(conn net.Conn) limit.Conn {
	at, _ := netip.ParseAddrPort(conn.RemoteAddr().String())
	c := limit.Conn{From: at.Addr().Unmap(), Unknown: true}
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	for _, p := range s.peers {
		if p.addr.Addr() == c.From && p.up(now) {
			c.Unknown = false
		}
	}
	return c
}

// serve answers pulls.
func (s *Session) serve(ctx context.Context) error {
	ln := s.cfg.Transport.Listener()
	stop := context.AfterFunc(ctx, func() { ln.Close() })
	defer stop()
	var streams sync.WaitGroup
	defer streams.Wait()
	door := server{s: s, guests: limit.ConnLimiter{MaxUnknown: maxGuests, MaxPerAddr: maxGuestsFrom}, slots: make(chan struct{}, maxPulls)}
	for {
		conn, err := ln.Accept()
		if ctx.Err() != nil {
			if err == nil {
				conn.Close()
			}
			return nil
		}
		if errors.Is(err, net.ErrClosed) {
			return fmt.Errorf("accept peers: %w", err)
		}
		if err != nil { // out of descriptors, or the peer gave up
			s.drops.count(DropStream)
			if !task.Pause(ctx, acceptPause) {
				return nil
			}
			continue
		}
		from := s.guest(conn)
		if !door.guests.Acquire(from) {
			s.drops.count(DropStream)
			conn.Close()
			continue
		}
		streams.Go(func() {
			defer conn.Close()
			stop := context.AfterFunc(ctx, func() { conn.Close() })
			defer stop()
			if err := door.serve(conn, from); err != nil && ctx.Err() == nil {
				s.drops.count(DropStream)
				s.log.Debug("serve pull", "addr", conn.RemoteAddr(), "err", err)
			}
		})
	}
}

// A server serves the streams of one Session.
type server struct {
	s      *Session
	guests limit.ConnLimiter
	slots  chan struct{} // has one for each stream that is served
}

var errBusy = errors.New("as many streams as there may be are served already")

// serve authenticates a guest, and serves it if a slot is free.
func (v *server) serve(conn net.Conn, from limit.Conn) error {
	st, first, err := v.s.greet(conn)
	v.guests.Release(from)
	if err != nil {
		return err
	}
	select {
	case v.slots <- struct{}{}:
	default:
		return errBusy // the puller retries
	}
	v.s.streams.Add(1)
	defer func() { v.s.streams.Add(-1); <-v.slots }()
	return v.s.serveStream(st, first)
}

// greet opens a stream up to its first frame, which only a peer can have sealed.
func (s *Session) greet(conn net.Conn) (st *seal.Stream, first []byte, err error) {
	timed := newTimedConn(conn)
	timed.end = time.Now().Add(greetWithin)
	if st, err = seal.Server(timed, s.keys.Load(), purposeBulk); err != nil {
		return nil, nil, err
	}
	first, err = st.Read()
	timed.end = time.Time{}
	return st, first, err
}

// sendBulk streams this node's table, starting at the cursor from. If in is not
// nil, it sends only those slices.
func (s *Session) sendBulk(st *seal.Stream, from conntable.Cursor, in *conntable.Slices) error {
	highest, _ := s.Sent()
	b := appendBegin(nil, s.self, highest, s.cfg.Clock.Now(), uint32(s.cfg.Len()))
	if err := st.Write(b); err != nil {
		return err
	}
	w := bulkWriter{s: s, st: st}
	recs := make([]conntable.Record, bulkChunk)
	for {
		n := s.cfg.Walk(&from, in, recs)
		if n == 0 {
			break
		}
		if err := w.write(recs[:n]); err != nil {
			return err
		}
		if in == nil {
			if err := st.Write(from.AppendTo(appendHead(b[:0], typeMark, s.self))); err != nil {
				return err
			}
		}
	}
	return st.Write(appendEnd(b[:0], s.self, w.records))
}

func appendBegin(b []byte, self conntable.NodeID, highest, clock uint64, connections uint32) []byte {
	b = binary.BigEndian.AppendUint64(appendHead(b, typeBegin, self), highest)
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(b, clock), connections)
}

func appendEnd(b []byte, self conntable.NodeID, records uint64) []byte {
	return binary.BigEndian.AppendUint64(appendHead(b, typeEnd, self), records)
}

// A bulkWriter sends records in frames, some at a time in sorted order.
type bulkWriter struct {
	s       *Session
	st      *seal.Stream
	batch   batch
	buf     []byte
	records uint64
}

func (w *bulkWriter) write(recs []conntable.Record) error {
	clock := w.batch.load(recs, w.s.self, &w.s.drops)
	for {
		b := appendHead(w.buf[:0], typeBulk, w.s.self)
		b = binary.BigEndian.AppendUint64(b, clock)
		var n int
		w.buf, n = w.batch.next(b, bulkFrame)
		if n == 0 {
			return nil
		}
		w.records += uint64(n)
		if err := w.st.Write(w.buf); err != nil {
			return err
		}
	}
}

// serveStream answers the first frame of a puller's stream.
func (s *Session) serveStream(st *seal.Stream, first []byte) error {
	var h head
	c, err := h.parse(first)
	if err != nil || h.typ != typePull && h.typ != typeRepair && h.typ != typeGetServices {
		return errors.Join(errMalformed, err)
	}
	name := parseName(&c)
	if c.Failed() {
		return errMalformed
	}
	if h.typ == typeGetServices {
		return s.sendServices(st)
	}
	if h.typ == typePull {
		at, ok := conntable.ParseCursor(c.Rest())
		if !ok {
			at = s.cfg.Ranked()
		}
		s.log.Debug("pulled from", "peer", string(name), "goes_on", ok)
		return s.sendBulk(st, at, nil)
	}
	diff, err := s.parseRepair(&c)
	if err != nil {
		return fmt.Errorf("repair for %s: %w", name, err)
	}
	s.log.Debug("repairing", "peer", string(name), "slices", diff.Len())
	if err := s.sendBulk(st, conntable.Cursor{}, diff); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.peers[h.node]; p != nil {
		p.yielded = p.unequal // only later comparisons show whether it has what we lack
	}
	return nil
}
