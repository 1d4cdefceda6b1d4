package peer

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"time"

	"saru/conntable"
	"saru/internal/seal"
)

// A pullTarget is a copy of what a stream needs to know of its peer, for use without the lock.
type pullTarget struct {
	// peer may be dereferenced only under Session.mu.
	peer *peerState
	boot seal.BootID
	name string
	addr netip.AddrPort
	port uint16
}

func (p *peerState) pullTarget() pullTarget {
	return pullTarget{p, p.boot, p.name, p.addr, p.port}
}

// bulkFrameSize is the size up to which a frame of records is filled, in bytes.
const bulkFrameSize = 32 << 10

var errEarlyEnd = errors.New("the peer ended the stream too early")

// A timedConn buffers reads. It limits each read and write to frameTimeout.
type timedConn struct {
	net.Conn
	r *bufio.Reader
	// finalDeadline, unless zero, limits all reads and writes together.
	finalDeadline time.Time
}

func newTimedConn(c net.Conn) *timedConn {
	return &timedConn{Conn: c, r: bufio.NewReaderSize(c, seal.MaxFrame)}
}

func (c *timedConn) deadline() time.Time {
	return earlier(time.Now().Add(frameTimeout), c.finalDeadline)
}

func (c *timedConn) Read(p []byte) (int, error) {
	if c.r.Buffered() == 0 {
		if err := c.SetReadDeadline(c.deadline()); err != nil {
			return 0, err
		}
	}
	return c.r.Read(p)
}

func (c *timedConn) Write(p []byte) (int, error) {
	if err := c.SetWriteDeadline(c.deadline()); err != nil {
		return 0, err
	}
	return c.Conn.Write(p)
}

// A pullProgress is the progress of a full pull. A broken stream resumes at its last
// mark, unless the peer has restarted.
type pullProgress struct {
	// highestSeq is the sequence number up to which the pull covers the peer's datagrams.
	highestSeq uint64
	// total is the number of connections that the peer had at the beginning.
	total uint32
	// records counts the records received so far.
	records uint64
	// mark is the peer's cursor at which to resume. It is nil at the beginning.
	mark []byte
	// recordsAtMark counts the records received up to mark.
	recordsAtMark uint64
}

// pull sends request to the peer, delivers the records of the reply, and tracks its
// progress in st.
func (s *Session) pull(ctx context.Context, t pullTarget, request []byte, st *pullProgress) error {
	conn, stream, err := s.dial(ctx, t)
	if err != nil {
		return err
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()
	if err := stream.Write(request); err != nil {
		return err
	}
	r := bulkReader{session: s, target: t, progress: st, buffer: deliveryBuffer{deliver: s.cfg.Deliver}}
	return r.read(stream)
}

// dial opens a stream to a peer. The caller closes the connection.
func (s *Session) dial(ctx context.Context, t pullTarget) (net.Conn, *seal.Stream, error) {
	dialCtx, cancel := context.WithTimeout(ctx, frameTimeout)
	defer cancel()
	conn, err := s.cfg.Transport.Dial(dialCtx, netip.AddrPortFrom(t.addr.Addr(), t.port))
	if err != nil {
		return nil, nil, fmt.Errorf("connect: %w", err)
	}
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()
	stream, err := seal.Client(newTimedConn(conn), s.keys.Load(), purposeBulk)
	if err != nil {
		conn.Close()
		return nil, nil, err
	}
	return conn, stream, nil
}

// appendPull appends a stream's first frame, which requests the whole table or the
// part after mark.
func appendPull(b []byte, self conntable.NodeID, name string, mark []byte) []byte {
	b = appendHeader(b, typePull, self)
	b = append(append(b, byte(len(name))), name...)
	return append(b, mark...)
}

// A bulkReader reads the answer to one request.
type bulkReader struct {
	session  *Session
	target   pullTarget
	progress *pullProgress
	begun    bool
	received uint64
	decoder  decoder
	buffer   deliveryBuffer
}

func (r *bulkReader) read(stream *seal.Stream) error {
	for {
		frame, err := stream.Read()
		if errors.Is(err, io.EOF) {
			err = errEarlyEnd
		}
		if err != nil {
			return err
		}
		var h header
		c, err := h.parse(frame)
		if err != nil {
			return err
		}
		if h.typ == typeEnd && r.begun {
			if sent := c.Uint64(); c.Failed() || sent != r.received {
				return fmt.Errorf("the peer says it sent %d records, %d came", sent, r.received)
			}
			return nil
		}
		if err := r.readFrame(&h, &c); err != nil {
			return err
		}
	}
}

func (r *bulkReader) readFrame(h *header, c *reader) error {
	switch {
	case h.typ == typeBegin && !r.begun:
		r.begun = true
		r.readBegin(c)
	case h.typ == typeBulk && r.begun:
		if err := r.readRecords(h, c); err != nil {
			return err
		}
	case h.typ == typeMark && r.begun:
		if mark := c.Bytes(conntable.CursorSize); !c.Failed() {
			r.progress.mark, r.progress.recordsAtMark = append(r.progress.mark[:0], mark...), r.progress.records
		}
	default:
		return errMalformed
	}
	if c.Failed() {
		return errMalformed
	}
	r.session.notePullProgress(r.target, r.progress)
	return nil
}

// readBegin reads the reply's first frame. A resumed pull keeps the sequence number and
// total of its first attempt.
func (r *bulkReader) readBegin(c *reader) {
	highest, clock, total := c.Uint64(), c.Uint64(), c.Uint32()
	r.session.cfg.Clock.Observe(clock)
	if r.progress.mark == nil {
		r.progress.highestSeq, r.progress.total = highest, total
	}
}

func (r *bulkReader) readRecords(h *header, c *reader) error {
	clock := c.Uint64()
	if c.Failed() || clock > conntable.MaxClock {
		return errMalformed
	}
	r.session.cfg.Clock.Observe(clock)
	m := recordContext{clock: clock, sender: h.node}
	defer r.buffer.flush()
	return r.decoder.decodeRecords(c.Rest(), &m, func(rec *conntable.Record) {
		r.received++
		r.progress.records++
		r.buffer.add(rec)
	})
}

// notePullProgress publishes a pull's progress, and marks the peer as verified.
func (s *Session) notePullProgress(t pullTarget, st *pullProgress) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := t.peer
	p.verified = p.verified || p.boot == t.boot
	p.pull.total, p.pull.records = st.total, st.records
}

// PullAll begins to pull everything again from all peers that are up.
func (s *Session) PullAll() { s.requestFullPulls() }

// requestFullPulls requests a full pull from every live peer, and returns these peers with
// their boot IDs.
func (s *Session) requestFullPulls() map[*peerState]seal.BootID {
	defer s.wake()
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	asked := map[*peerState]seal.BootID{}
	for _, p := range s.peers {
		if p.isUp(now) {
			asked[p] = p.boot
			p.pull.restart(now)
			if p.table == tableCopied {
				p.table = tableNeeded
			}
		}
	}
	return asked
}

// Resync pulls everything again from all peers that are up, and waits for the
// end. It returns how many peers were asked.
func (s *Session) Resync(ctx context.Context) (int, error) {
	asked := s.requestFullPulls()
	for {
		s.mu.Lock()
		changed, busy := s.pullEnded, false
		var failed error
		for p, boot := range asked {
			if p.boot == boot && !p.pull.done && p.isUp(time.Now()) {
				busy = true
				failed = cmp.Or(failed, p.pull.err)
			}
		}
		s.mu.Unlock()
		if !busy {
			return len(asked), nil
		}
		select {
		case <-ctx.Done():
			return len(asked), cmp.Or(failed, ctx.Err())
		case <-changed:
		// A peer may have fallen silent.
		case <-time.After(peerTimeout):
		}
	}
}
