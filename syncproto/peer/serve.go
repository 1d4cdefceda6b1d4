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

// A connection is unauthenticated until it has proved that it has a key. Such connections are
// limited in number and in time. One from a live peer's address counts only against that
// address, so an attacker cannot lock peers out.
const (
	// maxUnauthenticated is the limit for all addresses that are no peer's.
	maxUnauthenticated = 64
	// maxUnauthenticatedPerAddr is the limit for each address.
	maxUnauthenticatedPerAddr = 8
	handshakeTimeout          = 5 * time.Second
)

// classifyConn returns a connection's remote address, and whether that is a live peer's.
func (s *Session) classifyConn(conn net.Conn) limit.ConnOrigin {
	at, _ := netip.ParseAddrPort(conn.RemoteAddr().String())
	c := limit.ConnOrigin{From: at.Addr().Unmap(), IsUnknownHost: true}
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	for _, p := range s.peers {
		if p.addr.Addr() == c.From && p.isUp(now) {
			c.IsUnknownHost = false
		}
	}
	return c
}

// serveStreams answers pulls.
func (s *Session) serveStreams(ctx context.Context) error {
	ln := s.cfg.Transport.Listener()
	stop := context.AfterFunc(ctx, func() { ln.Close() })
	defer stop()
	var streams sync.WaitGroup
	defer streams.Wait()
	srv := streamServer{session: s, unauthenticated: limit.ConnLimiter{MaxFromUnknownHosts: maxUnauthenticated, MaxPerAddr: maxUnauthenticatedPerAddr}, slots: make(chan struct{}, maxPulls)}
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
		// The process is out of descriptors, or the peer gave up.
		if err != nil {
			s.drops.count(DropStream)
			if !task.Pause(ctx, acceptPause) {
				return nil
			}
			continue
		}
		from := s.classifyConn(conn)
		if !srv.unauthenticated.Acquire(from) {
			s.drops.count(DropStream)
			conn.Close()
			continue
		}
		streams.Go(func() {
			defer conn.Close()
			stop := context.AfterFunc(ctx, func() { conn.Close() })
			defer stop()
			if err := srv.serve(conn, from); err != nil && ctx.Err() == nil {
				s.drops.count(DropStream)
				s.log.Debug("serve pull", "addr", conn.RemoteAddr(), "err", err)
			}
		})
	}
}

// A streamServer serves the streams of one Session.
type streamServer struct {
	session         *Session
	unauthenticated limit.ConnLimiter
	// slots holds one element for each stream that is being served.
	slots chan struct{}
}

var errBusy = errors.New("as many streams as there may be are served already")

// serve authenticates a connection, and serves it if a slot is free.
func (v *streamServer) serve(conn net.Conn, from limit.ConnOrigin) error {
	st, first, err := v.session.authenticate(conn)
	v.unauthenticated.Release(from)
	if err != nil {
		return err
	}
	select {
	case v.slots <- struct{}{}:
	default:
		// The puller will retry.
		return errBusy
	}
	v.session.streams.Add(1)
	defer func() { v.session.streams.Add(-1); <-v.slots }()
	return v.session.serveStream(st, first)
}

// authenticate opens a stream and reads its first frame, which only a peer can have sealed.
func (s *Session) authenticate(conn net.Conn) (st *seal.Stream, first []byte, err error) {
	timed := newTimedConn(conn)
	timed.finalDeadline = time.Now().Add(handshakeTimeout)
	if st, err = seal.Server(timed, s.keys.Load(), purposeBulk); err != nil {
		return nil, nil, err
	}
	first, err = st.Read()
	timed.finalDeadline = time.Time{}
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
	w := bulkWriter{session: s, stream: st}
	recs := make([]conntable.Record, recordsPerMark)
	for {
		n := s.cfg.Walk(&from, in, recs)
		if n == 0 {
			break
		}
		if err := w.write(recs[:n]); err != nil {
			return err
		}
		if in == nil {
			if err := st.Write(from.AppendTo(appendHeader(b[:0], typeMark, s.self))); err != nil {
				return err
			}
		}
	}
	return st.Write(appendEnd(b[:0], s.self, w.records))
}

func appendBegin(b []byte, self conntable.NodeID, highest, clock uint64, connections uint32) []byte {
	b = binary.BigEndian.AppendUint64(appendHeader(b, typeBegin, self), highest)
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(b, clock), connections)
}

func appendEnd(b []byte, self conntable.NodeID, records uint64) []byte {
	return binary.BigEndian.AppendUint64(appendHeader(b, typeEnd, self), records)
}

// A bulkWriter encodes records into the frames of a stream.
type bulkWriter struct {
	session *Session
	stream  *seal.Stream
	batch   batch
	buf     []byte
	records uint64
}

func (w *bulkWriter) write(recs []conntable.Record) error {
	clock := w.batch.load(recs, w.session.self, &w.session.drops)
	for {
		b := appendHeader(w.buf[:0], typeBulk, w.session.self)
		b = binary.BigEndian.AppendUint64(b, clock)
		var n int
		w.buf, n = w.batch.appendNextMessage(b, bulkFrameSize)
		if n == 0 {
			return nil
		}
		w.records += uint64(n)
		if err := w.stream.Write(w.buf); err != nil {
			return err
		}
	}
}

// serveStream answers the first frame of a puller's stream.
func (s *Session) serveStream(st *seal.Stream, first []byte) error {
	var h header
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
		// Only later comparisons show whether the peer has records that we lack.
		p.yieldedMismatches = p.mismatches
	}
	return nil
}
