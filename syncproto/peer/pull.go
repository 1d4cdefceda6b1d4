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

// A pullTarget identifies the peer that a TCP stream fetches from. It is a copy of fields of
// the peerState, so that the stream needs no lock.
type pullTarget struct {
	// peer may be dereferenced only under Session.mu.
	peer    *peerState
	bootID  seal.BootID
	name    string
	addr    netip.AddrPort
	tcpPort uint16
}

func (p *peerState) pullTarget() pullTarget {
	return pullTarget{p, p.bootID, p.name, p.addr, p.tcpPort}
}

// bulkFrameSize is the size up to which a frame of records is filled, in bytes.
const bulkFrameSize = 32 << 10

var errStreamEndedEarly = errors.New("the peer ended the stream too early")

// A deadlineConn buffers reads. It limits each read and write to frameTimeout.
type deadlineConn struct {
	net.Conn
	r *bufio.Reader
	// finalDeadline, unless zero, limits all reads and writes together.
	finalDeadline time.Time
}

func newDeadlineConn(c net.Conn) *deadlineConn {
	return &deadlineConn{Conn: c, r: bufio.NewReaderSize(c, seal.MaxFrame)}
}

func (c *deadlineConn) deadline() time.Time {
	return earlier(time.Now().Add(frameTimeout), c.finalDeadline)
}

func (c *deadlineConn) Read(p []byte) (int, error) {
	if c.r.Buffered() == 0 {
		if err := c.SetReadDeadline(c.deadline()); err != nil {
			return 0, err
		}
	}
	return c.r.Read(p)
}

func (c *deadlineConn) Write(p []byte) (int, error) {
	if err := c.SetWriteDeadline(c.deadline()); err != nil {
		return 0, err
	}
	return c.Conn.Write(p)
}

// A pullProgress records how far the transfer of a peer's table has come. The peer sends its
// cursor from time to time. A broken transfer resumes at the last cursor, unless the peer has
// restarted.
type pullProgress struct {
	// highestSeq is the peer's highest sequence number when the pull began. The pulled table
	// makes up for all lost datagrams up to it.
	highestSeq uint64
	// expectedRecords is the number of connections that the peer had at the beginning.
	expectedRecords uint32
	// receivedRecords counts the records received so far.
	receivedRecords uint64
	// resumeCursor is the last position in its table that the peer sent. It is nil at the
	// beginning.
	resumeCursor []byte
	// recordsAtCursor counts the records received up to resumeCursor.
	recordsAtCursor uint64
}

// pull sends request to the peer, delivers the records of the reply, and tracks its
// progress in st.
func (s *Session) pull(ctx context.Context, t pullTarget, request []byte, st *pullProgress) error {
	conn, stream, err := s.dial(ctx, t, s.keys)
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
func (s *Session) dial(ctx context.Context, t pullTarget, keys *seal.Keyring) (net.Conn, *seal.Stream, error) {
	dialCtx, cancel := context.WithTimeout(ctx, frameTimeout)
	defer cancel()
	conn, err := s.cfg.Transport.Dial(dialCtx, netip.AddrPortFrom(t.addr.Addr(), t.tcpPort))
	if err != nil {
		return nil, nil, fmt.Errorf("connect: %w", err)
	}
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()
	stream, err := seal.Client(newDeadlineConn(conn), keys, sealPurposeStream)
	if err != nil {
		conn.Close()
		return nil, nil, err
	}
	return conn, stream, nil
}

// appendPullRequest appends a stream's first frame, which requests the whole table or the
// part after mark.
func appendPullRequest(b []byte, self conntable.NodeID, name string, mark []byte) []byte {
	b = appendHeader(b, typePullRequest, self)
	b = append(append(b, byte(len(name))), name...)
	return append(b, mark...)
}

// A bulkReader reads the frames of records with which a peer answers a pull or a repair over
// TCP.
type bulkReader struct {
	session         *Session
	target          pullTarget
	progress        *pullProgress
	sawBeginFrame   bool
	recordsReceived uint64
	decoder         decoder
	buffer          deliveryBuffer
}

func (r *bulkReader) read(stream *seal.Stream) error {
	for {
		frame, err := stream.Read()
		if errors.Is(err, io.EOF) {
			err = errStreamEndedEarly
		}
		if err != nil {
			return err
		}
		var h header
		c, err := h.parse(frame)
		if err != nil {
			return err
		}
		if h.typ == typeStreamEnd && r.sawBeginFrame {
			if sent := c.Uint64(); c.Failed() || sent != r.recordsReceived {
				return fmt.Errorf("the peer says it sent %d records, %d came", sent, r.recordsReceived)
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
	case h.typ == typeBulkBegin && !r.sawBeginFrame:
		r.sawBeginFrame = true
		r.readBegin(c)
	case h.typ == typeBulkRecords && r.sawBeginFrame:
		if err := r.readRecords(h, c); err != nil {
			return err
		}
	case h.typ == typeResumeCursor && r.sawBeginFrame:
		if mark := c.Bytes(conntable.CursorSize); !c.Failed() {
			r.progress.resumeCursor, r.progress.recordsAtCursor = append(r.progress.resumeCursor[:0], mark...), r.progress.receivedRecords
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
	highest := c.Uint64()
	clock := c.Uint64()
	total := c.Uint32()
	r.session.cfg.Clock.Observe(clock)
	if r.progress.resumeCursor == nil {
		r.progress.highestSeq, r.progress.expectedRecords = highest, total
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
		r.recordsReceived++
		r.progress.receivedRecords++
		r.buffer.add(rec)
	})
}

// notePullProgress copies a pull's progress to the peer's status. It also marks the peer as
// verified, because a frame over TCP cannot be a replay.
func (s *Session) notePullProgress(t pullTarget, st *pullProgress) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := t.peer
	p.verified = p.verified || p.bootID == t.bootID
	p.pull.expectedRecords, p.pull.receivedRecords = st.expectedRecords, st.receivedRecords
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
			asked[p] = p.bootID
			p.pull.restart(now)
			if p.tableCopy == peerTableCopied {
				p.tableCopy = peerTableNeeded
			}
		}
	}
	return asked
}

// Resync pulls the whole table again from all peers that are up, and waits until these pulls
// have ended. It returns how many peers were asked.
func (s *Session) Resync(ctx context.Context) (int, error) {
	asked := s.requestFullPulls()
	for {
		s.mu.Lock()
		changed, busy := s.pullEnded, false
		var failed error
		for p, boot := range asked {
			if p.bootID == boot && !p.pull.done && p.isUp(time.Now()) {
				busy = true
				failed = cmp.Or(failed, p.pull.lastErr)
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
		// Check again without a signal, because a peer that has fallen silent is no longer
		// waited for.
		case <-time.After(peerTimeout):
		}
	}
}
