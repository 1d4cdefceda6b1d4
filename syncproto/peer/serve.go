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
	"saru/internal/base/limit"
	"saru/internal/base/task"
	"saru/internal/seal"
)

// acceptRetryPause is the pause after a failed accept.
const acceptRetryPause = 100 * time.Millisecond

// A connection is unauthenticated until it has proved that it has a key. Such connections are
// limited in number and in time. One from a live peer's address counts only against that
// address, and at a limit the oldest is closed. So an attacker cannot lock peers out.
const (
	// maxUnauthenticatedConns is the limit for all addresses that are no peer's.
	maxUnauthenticatedConns = 64
	// maxUnauthenticatedPerAddr is the limit for each of those addresses.
	maxUnauthenticatedPerAddr = 8
	// maxUnauthenticatedPerPeer is the limit for a peer's address, which its local users share.
	// However fast they connect, acceptInterval then leaves the peer 64 ms or more to show its key.
	maxUnauthenticatedPerPeer = 128
	acceptInterval            = time.Millisecond
	handshakeTimeout          = 5 * time.Second
)

// classifyConn returns a TCP connection's remote address, and whether that is a live peer's.
// The limits on unauthenticated connections depend on it.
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

// serveStreams accepts the peers' TCP connections until ctx ends, and answers their requests
// for the table, its differing slices or the list of services.
func (s *Session) serveStreams(ctx context.Context) error {
	ln := s.cfg.Transport.Listener()
	stop := context.AfterFunc(ctx, func() { ln.Close() })
	defer stop()
	var streams sync.WaitGroup
	defer streams.Wait()
	srv := streamServer{session: s, unauthenticatedLimiter: limit.ConnLimiter{MaxFromUnknownHosts: maxUnauthenticatedConns, MaxPerUnknownAddr: maxUnauthenticatedPerAddr, MaxPerKnownAddr: maxUnauthenticatedPerPeer}, streamSemaphore: make(chan struct{}, maxConcurrentStreams)}
	accepts := limit.RateLimiter{Interval: acceptInterval, Burst: maxUnauthenticatedConns}
	for accepts.Wait(ctx) {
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
			if !task.Pause(ctx, acceptRetryPause) {
				return nil
			}
			continue
		}
		release := srv.unauthenticatedLimiter.Admit(s.classifyConn(conn), conn)
		streams.Go(func() {
			defer conn.Close()
			stop := context.AfterFunc(ctx, func() { conn.Close() })
			defer stop()
			if err := srv.serve(conn, release); err != nil && ctx.Err() == nil {
				s.drops.count(DropStream)
				s.log.Debug("serve pull", "addr", conn.RemoteAddr(), "err", err)
			}
		})
	}
	return nil
}

// A streamServer serves the streams of one Session.
type streamServer struct {
	session                *Session
	unauthenticatedLimiter limit.ConnLimiter
	// streamSemaphore holds one element for each stream that is being served.
	streamSemaphore chan struct{}
}

var errTooManyStreams = errors.New("as many streams as there may be are served already")

// serve authenticates a connection, and serves it if a slot is free. release frees its place among
// the unauthenticated connections.
func (s *streamServer) serve(conn net.Conn, release func()) error {
	st, first, err := s.session.authenticate(conn)
	release()
	if err != nil {
		return err
	}
	select {
	case s.streamSemaphore <- struct{}{}:
	default:
		// Too many streams are being served. The peer will try again.
		return errTooManyStreams
	}
	s.session.streamsServed.Add(1)
	defer func() { s.session.streamsServed.Add(-1); <-s.streamSemaphore }()
	return s.session.serveStream(st, first)
}

// authenticate opens a stream and reads its first frame, which only a peer can have sealed.
func (s *Session) authenticate(conn net.Conn) (st *seal.Stream, first []byte, err error) {
	timed := newDeadlineConn(conn)
	timed.finalDeadline = time.Now().Add(handshakeTimeout)
	if st, err = seal.Server(timed, s.keys, sealPurposeStream); err != nil {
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
	b := appendBulkBegin(nil, s.ownID, highest, s.cfg.Clock.Now(), uint32(s.cfg.Len()))
	if err := st.Write(b); err != nil {
		return err
	}
	w := bulkWriter{session: s, stream: st}
	recs := make([]conntable.Record, recordsPerResumeCursor)
	for {
		n := s.cfg.Walk(&from, in, recs)
		if n == 0 {
			break
		}
		if err := w.write(recs[:n]); err != nil {
			return err
		}
		if in == nil {
			if err := st.Write(from.AppendTo(appendHeader(b[:0], typeResumeCursor, s.ownID))); err != nil {
				return err
			}
		}
	}
	return st.Write(appendStreamEnd(b[:0], s.ownID, w.recordsWritten))
}

func appendBulkBegin(b []byte, self conntable.NodeID, highest, clock uint64, connections uint32) []byte {
	b = binary.BigEndian.AppendUint64(appendHeader(b, typeBulkBegin, self), highest)
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(b, clock), connections)
}

func appendStreamEnd(b []byte, self conntable.NodeID, records uint64) []byte {
	return binary.BigEndian.AppendUint64(appendHeader(b, typeStreamEnd, self), records)
}

// A bulkWriter encodes records into the frames of a stream.
type bulkWriter struct {
	session        *Session
	stream         *seal.Stream
	batchEncoder   batchEncoder
	buf            []byte
	recordsWritten uint64
}

func (w *bulkWriter) write(recs []conntable.Record) error {
	clock := w.batchEncoder.load(recs, w.session.ownID, &w.session.drops)
	for {
		b := appendHeader(w.buf[:0], typeBulkRecords, w.session.ownID)
		b = binary.BigEndian.AppendUint64(b, clock)
		var n int
		w.buf, n = w.batchEncoder.appendNextMessage(b, bulkFrameSize)
		if n == 0 {
			return nil
		}
		w.recordsWritten += uint64(n)
		if err := w.stream.Write(w.buf); err != nil {
			return err
		}
	}
}

// serveStream answers the first frame of a puller's stream.
func (s *Session) serveStream(st *seal.Stream, first []byte) error {
	var h header
	c, err := h.parse(first)
	if err != nil || h.typ != typePullRequest && h.typ != typeRepairRequest && h.typ != typeGetServices {
		return errors.Join(errMalformed, err)
	}
	name := parseName(&c)
	if c.Failed() {
		return errMalformed
	}
	if h.typ == typeGetServices {
		return s.sendServices(st)
	}
	if h.typ == typePullRequest {
		at, ok := conntable.ParseCursor(c.Rest())
		if !ok {
			at = s.cfg.Ranked()
		}
		s.log.Debug("pulled from", "peer", string(name), "goes_on", ok)
		return s.sendBulk(st, at, nil)
	}
	diff, err := s.parseRepairRequest(&c)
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
		// The peer has just fetched our records, which may remove the difference. Only later
		// comparisons show whether it also has records that we lack.
		p.excusedMismatches = p.digestMismatches
	}
	return nil
}
