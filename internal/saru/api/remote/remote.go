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
	// MaxBodyBytes and MaxAnswerBytes bound a request's body and its answer, in bytes.
	MaxBodyBytes, MaxAnswerBytes = 4 << 10, 4 << 20

	requestArrivalTimeout = 2 * time.Second
	queryTimeout          = 5 * time.Second
	// commandTimeout is longer than any drain.
	commandTimeout = 2 * time.Minute

	// maxConcurrentCommands bounds the commands of other directors that run at once.
	maxConcurrentCommands = 4
	// maxAuthenticatedConns bounds the open connections that have shown the key. It is more than
	// the queries and commands of 15 directors.
	maxAuthenticatedConns = 64
)

// allowedRoutes are the requests that other directors may make.
var allowedRoutes = []string{"GET /status", "GET /events", "GET /resources", "GET /report", "GET /addresses", "POST /drain", "POST /undrain", "POST /weight", "POST /forget"}

// A Request is a request to another director's control socket.
type Request struct {
	From   string `json:"from"`
	To     string `json:"to"`
	Method string `json:"method"`
	// Resource is the path and the query string, as in "/events?after=7".
	Resource string `json:"resource"`
	Body     string `json:"body,omitempty"`
}

// IsCommand reports whether r changes something. Any other request is a query.
func (r *Request) IsCommand() bool { return r.Method != http.MethodGet }

func (r *Request) timeout() time.Duration {
	if r.IsCommand() {
		return commandTimeout
	}
	return queryTimeout
}

// An answerHeader is the first frame of an answer. Size bytes follow in further frames.
type answerHeader struct {
	Error string `json:"error,omitempty"`
	Size  int    `json:"size"`
}

func encryptionKeyPurpose(s *settings.Share) string {
	return fmt.Sprintf("saru request %d %s", s.ID, s.ClusterName)
}

// SendRequest sends r over c, returns the answer and closes c.
func SendRequest(ctx context.Context, c net.Conn, s *settings.Share, r *Request) ([]byte, error) {
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	setTimeout(c, requestArrivalTimeout)
	stream, err := seal.Client(c, s.Keys, encryptionKeyPurpose(s))
	if err != nil {
		return nil, fmt.Errorf("%s does not accept the request: %w", r.To, err)
	}
	setTimeout(c, r.timeout())
	h, answer, err := sendRequestAndReadAnswer(stream, r)
	switch {
	case err != nil && r.IsCommand():
		return nil, fmt.Errorf("%s did not answer, but may have acted; see 'saru status': %w", r.To, err)
	case err != nil:
		return nil, fmt.Errorf("%s did not answer: %w", r.To, err)
	case h.Error != "":
		return nil, fmt.Errorf("%s: %s", r.To, h.Error)
	}
	return answer, nil
}

func sendRequestAndReadAnswer(stream *seal.Stream, r *Request) (h answerHeader, answer []byte, err error) {
	if err = sendJSON(stream, r); err == nil {
		err = receiveJSON(stream, &h)
	}
	if h.Size > MaxAnswerBytes {
		return h, nil, fmt.Errorf("the answer has more than %d bytes", MaxAnswerBytes)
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

	runningCommands    atomic.Int32
	authenticatedConns atomic.Int32
	refusedRequests    atomic.Uint64
}

// RefusedRequests returns the number of requests that were not handled.
func (s *Server) RefusedRequests() uint64 { return s.refusedRequests.Load() }

// Serve answers the request on c, and closes c.
func (s *Server) Serve(ctx context.Context, c net.Conn) {
	var reader sync.WaitGroup
	defer reader.Wait()
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	setTimeout(c, requestArrivalTimeout)
	var r Request
	stream, err := seal.Server(c, s.Share.Keys, encryptionKeyPurpose(s.Share))
	if err != nil || receiveJSON(stream, &r) != nil {
		s.refusedRequests.Add(1)
		return
	}
	defer s.authenticatedConns.Add(-1)
	if s.authenticatedConns.Add(1) > maxAuthenticatedConns {
		s.refusedRequests.Add(1)
		return
	}
	if limited, is := c.(interface{ MarkAuthenticated() }); is {
		limited.MarkAuthenticated()
	}
	setTimeout(c, r.timeout())
	ctx, cancel := context.WithCancel(ctx)
	reader.Go(func() {
		defer cancel()
		// The read returns when the sender gives up, or at the deadline.
		_, _ = stream.Read()
	})
	answer, err := s.handle(ctx, &r)
	if err != nil {
		// Sending fails only if the sender has gone.
		_ = sendJSON(stream, answerHeader{Error: err.Error()})
		return
	}
	err = sendJSON(stream, answerHeader{Size: len(answer)})
	for frame := range slices.Chunk(answer, seal.MaxFrame) {
		if err == nil {
			err = stream.Write(frame)
		}
	}
}

func (s *Server) handle(ctx context.Context, r *Request) (_ []byte, err error) {
	var running int32
	if r.IsCommand() {
		running = s.runningCommands.Add(1)
		defer s.runningCommands.Add(-1)
	}
	switch path, _, _ := strings.Cut(r.Resource, "?"); {
	case r.To != s.Share.NodeName:
		err = fmt.Errorf("the request reached %s instead", s.Share.NodeName)
	case !slices.Contains(allowedRoutes, r.Method+" "+path) || len(r.Body) > MaxBodyBytes:
		err = errors.New("other directors cannot ask for this; run the command there")
	case running > maxConcurrentCommands:
		err = fmt.Errorf("%d commands of other directors are running; try again when one has ended", maxConcurrentCommands)
	default:
		return s.Handle(ctx, r)
	}
	s.refusedRequests.Add(1)
	return nil, err
}

// setTimeout sets c's deadline. If c is closed, the next read or write reports the error.
func setTimeout(c net.Conn, d time.Duration) { _ = c.SetDeadline(time.Now().Add(d)) }

func sendJSON(stream *seal.Stream, v any) error {
	frame, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return stream.Write(frame)
}

func receiveJSON(stream *seal.Stream, v any) error {
	frame, err := stream.Read()
	if err != nil {
		return err
	}
	return json.Unmarshal(frame, v)
}
