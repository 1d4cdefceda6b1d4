package peer

import (
	"bufio"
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

type pullTarget struct {
	peer *peerState // only compared and kept; guarded by Session.mu
	boot seal.BootID
	name string
	addr netip.AddrPort
	port uint16
}

func (p *peerState) target() pullTarget {
	return pullTarget{p, p.boot, p.name, p.addr, p.port}
}

// bulkFrame is how large a frame of bulk records is filled, in bytes.
const bulkFrame = 32 << 10

var errEnd = errors.New("the peer ended the stream too early")

// A timedConn buffers reads. It limits each read and write to frameTimeout, and all
// of them to end.
type timedConn struct {
	net.Conn
	r   *bufio.Reader
	end time.Time // zero: none
}

func newTimedConn(c net.Conn) *timedConn {
	return &timedConn{Conn: c, r: bufio.NewReaderSize(c, seal.MaxFrame)}
}

func (c *timedConn) deadline() time.Time { return earlier(time.Now().Add(frameTimeout), c.end) }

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
	highest uint64 // the pull covers the datagrams up to this sequence number
	total   uint32 // connections that the peer had at the beginning
	records uint64 // received so far
	mark    []byte // where to resume; nil: at the beginning
	marked  uint64 // records received up to mark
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
	r := bulkReader{s: s, t: t, st: st, merge: deliveries{deliver: s.cfg.Deliver}}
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
	b = appendHead(b, typePull, self)
	b = append(append(b, byte(len(name))), name...)
	return append(b, mark...)
}

// A bulkReader reads the answer to one request.
type bulkReader struct {
	s       *Session
	t       pullTarget
	st      *pullProgress
	begun   bool
	came    uint64
	decoder decoder
	merge   deliveries
}

func (r *bulkReader) read(stream *seal.Stream) error {
	for {
		frame, err := stream.Read()
		if errors.Is(err, io.EOF) {
			err = errEnd
		}
		if err != nil {
			return err
		}
		var h head
		c, err := h.parse(frame)
		if err != nil {
			return err
		}
		if h.typ == typeEnd && r.begun {
			if sent := c.Uint64(); c.Failed() || sent != r.came {
				return fmt.Errorf("the peer says it sent %d records, %d came", sent, r.came)
			}
			return nil
		}
		if err := r.frame(&h, &c); err != nil {
			return err
		}
	}
}

func (r *bulkReader) frame(h *head, c *cursor) error {
	switch {
	case h.typ == typeBegin && !r.begun:
		r.begun = true
		r.begin(c)
	case h.typ == typeBulk && r.begun:
		if err := r.records(h, c); err != nil {
			return err
		}
	case h.typ == typeMark && r.begun:
		if mark := c.Bytes(conntable.CursorSize); !c.Failed() {
			r.st.mark, r.st.marked = append(r.st.mark[:0], mark...), r.st.records
		}
	default:
		return errMalformed
	}
	if c.Failed() {
		return errMalformed
	}
	r.s.notePull(r.t, r.st)
	return nil
}

// begin reads the reply's first frame. A resumed pull keeps the sequence number and
// total of its first attempt.
func (r *bulkReader) begin(c *cursor) {
	highest, clock, total := c.Uint64(), c.Uint64(), c.Uint32()
	r.s.cfg.Clock.Observe(clock)
	if r.st.mark == nil {
		r.st.highest, r.st.total = highest, total
	}
}

func (r *bulkReader) records(h *head, c *cursor) error {
	clock := c.Uint64()
	if c.Failed() || clock > conntable.MaxClock {
		return errMalformed
	}
	r.s.cfg.Clock.Observe(clock)
	m := origin{clock: clock, sender: h.node}
	defer r.merge.flush()
	return r.decoder.records(c.Rest(), &m, func(rec *conntable.Record) {
		r.came++
		r.st.records++
		r.merge.add(rec)
	})
}

// notePull publishes a pull's progress, and marks the peer as proven.
func (s *Session) notePull(t pullTarget, st *pullProgress) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := t.peer
	p.proven = p.proven || p.boot == t.boot
	p.pull.total, p.pull.records = st.total, st.records
}
