package remote

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"saru/internal/saru/settings"
	"saru/internal/seal"
)

const (
	// MaxBody and MaxAnswer bound a request's body and its answer, in bytes.
	MaxBody, MaxAnswer = 4 << 10, 4 << 20

	arriveWithin   = 2 * time.Second
	questionWithin = 5 * time.Second
	commandWithin  = 2 * time.Minute // longer than any drain

	// maxCommands leaves half of a member's connections to gossip and to questions.
	maxCommands = 4
)

// routes are the requests that other directors may make.
var routes = []string{"GET /status", "GET /events", "GET /resources", "POST /drain", "POST /undrain", "POST /weight"}

// A Request is a request to another director's control socket.
type Request struct {
	From     string `json:"from"`
	To       string `json:"to"`
	Method   string `json:"method"`
	Resource string `json:"resource"` // as in "/events?after=7"
	Body     string `json:"body,omitempty"`
}

// Changes reports whether r is a command, and not a question.
func (r *Request) Changes() bool { return r.Method != http.MethodGet }

func (r *Request) within() time.Duration {
	if r.Changes() {
		return commandWithin
	}
	return questionWithin
}

// A head is the first frame of an answer. Size bytes follow in further frames.
type head struct {
	Error string `json:"error,omitempty"`
	Size  int    `json:"size"`
}

func purpose(s *settings.Share) string { return fmt.Sprintf("saru request %d %s", s.ID, s.Cluster) }

// Ask sends r over c, returns the answer and closes c.
func Ask(ctx context.Context, c net.Conn, s *settings.Share, r *Request) ([]byte, error) {
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	allow(c, arriveWithin)
	stream, err := seal.Client(c, s.Keys, purpose(s))
	if err != nil {
		return nil, fmt.Errorf("%s does not accept the request: %w", r.To, err)
	}
	allow(c, r.within())
	h, answer, err := exchange(stream, r)
	switch {
	case err != nil && r.Changes():
		return nil, fmt.Errorf("%s did not answer, but may have acted; see 'saru status': %w", r.To, err)
	case err != nil:
		return nil, fmt.Errorf("%s did not answer: %w", r.To, err)
	case h.Error != "":
		return nil, fmt.Errorf("%s: %s", r.To, h.Error)
	}
	return answer, nil
}

func exchange(stream *seal.Stream, r *Request) (h head, answer []byte, err error) {
	if err = send(stream, r); err == nil {
		err = receive(stream, &h)
	}
	if h.Size > MaxAnswer {
		return h, nil, fmt.Errorf("the answer has more than %d bytes", MaxAnswer)
	}
	for err == nil && len(answer) < h.Size {
		var frame []byte
		frame, err = stream.Read()
		answer = append(answer, frame...)
	}
	return h, answer, err
}

// A Server answers other directors' requests.
type Server struct {
	Share  *settings.Share
	Handle func(context.Context, *Request) ([]byte, error)

	commands atomic.Int32
	refused  atomic.Uint64
}

// Refused returns the number of requests that were not handled.
func (s *Server) Refused() uint64 { return s.refused.Load() }

// Serve answers the request on c, and closes c.
func (s *Server) Serve(ctx context.Context, c net.Conn) {
	var reader sync.WaitGroup
	defer reader.Wait()
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	allow(c, arriveWithin)
	var r Request
	stream, err := seal.Server(c, s.Share.Keys, purpose(s.Share))
	if err != nil || receive(stream, &r) != nil {
		s.refused.Add(1)
		return
	}
	allow(c, r.within())
	ctx, cancel := context.WithCancel(ctx)
	reader.Go(func() {
		defer cancel()
		_, _ = stream.Read() // returns when the sender gives up, or at the deadline
	})
	answer, err := s.handle(ctx, &r)
	if err != nil {
		_ = send(stream, head{Error: err.Error()}) // fails only if the sender has gone
		return
	}
	err = send(stream, head{Size: len(answer)})
	for frame := range slices.Chunk(answer, seal.MaxFrame) {
		if err == nil {
			err = stream.Write(frame)
		}
	}
}

func (s *Server) handle(ctx context.Context, r *Request) (_ []byte, err error) {
	var running int32
	if r.Changes() {
		running = s.commands.Add(1)
		defer s.commands.Add(-1)
	}
	switch path, _, _ := strings.Cut(r.Resource, "?"); {
	case r.To != s.Share.Node:
		err = fmt.Errorf("the request reached %s instead", s.Share.Node)
	case !slices.Contains(routes, r.Method+" "+path) || len(r.Body) > MaxBody:
		err = errors.New("other directors cannot ask for this; run the command there")
	case running > maxCommands:
		err = fmt.Errorf("%d commands of other directors are running; try again when one has ended", maxCommands)
	default:
		return s.Handle(ctx, r)
	}
	s.refused.Add(1)
	return nil, err
}

// allow sets c's deadline. If c is closed, the next read or write says so.
func allow(c net.Conn, d time.Duration) { _ = c.SetDeadline(time.Now().Add(d)) }

func send(stream *seal.Stream, v any) error {
	frame, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return stream.Write(frame)
}

func receive(stream *seal.Stream, v any) error {
	frame, err := stream.Read()
	if err != nil {
		return err
	}
	return json.Unmarshal(frame, v)
}
