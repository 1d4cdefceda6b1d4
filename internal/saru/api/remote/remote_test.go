package remote

import (
	"bytes"
	"context"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"saru/internal/saru/settings"
	"saru/internal/seal"
)

var drainRequest = Request{From: "d1", To: "d2", Method: "POST", Resource: "/drain"}

// A testDirector is a Server that answers on pipes, and counts the requests that it handles.
type testDirector struct {
	Server
	handled atomic.Int32
	serving sync.WaitGroup
}

func newTestDirector(t testing.TB, answer []byte) *testDirector {
	keys, err := seal.ParseKeyring([]byte(seal.NewKey()))
	if err != nil {
		t.Fatal(err)
	}
	d := &testDirector{}
	d.Share = &settings.Share{ClusterName: "web", NodeName: "d2", ID: 1, Keys: keys}
	d.Handle = func(context.Context, *Request) ([]byte, error) {
		d.handled.Add(1)
		return answer, nil
	}
	return d
}

func (d *testDirector) dial() net.Conn {
	near, far := net.Pipe()
	d.serving.Go(func() { d.Serve(context.Background(), far) })
	return near
}

func TestAnswerArrivesUpToMaxSize(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, size := range []int{0, 1, seal.MaxFrame + 1, MaxAnswerBytes, MaxAnswerBytes + 1} {
			want := bytes.Repeat([]byte("x"), size)
			d := newTestDirector(t, want)
			if got, err := SendRequest(t.Context(), d.dial(), d.Share, &drainRequest); (err == nil && bytes.Equal(got, want)) != (size <= MaxAnswerBytes) {
				t.Errorf("%d bytes: got %d, %v", size, len(got), err)
			}
		}
	})
}

func TestForeignOrForbiddenRequestIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for name, change := range map[string]func(*settings.Share, *Request){
			"another key":      func(s *settings.Share, _ *Request) { s.Keys = newTestDirector(t, nil).Share.Keys },
			"another cluster":  func(s *settings.Share, _ *Request) { s.ClusterName = "mail" },
			"another share":    func(s *settings.Share, _ *Request) { s.ID = 2 },
			"another director": func(_ *settings.Share, r *Request) { r.To = "d3" },
			"a second hop":     func(_ *settings.Share, r *Request) { r.Resource = "/directors/d3/drain" },
			"a large body":     func(_ *settings.Share, r *Request) { r.Body = strings.Repeat("x", MaxBodyBytes+1) },
		} {
			d := newTestDirector(t, nil)
			s, r := *d.Share, drainRequest
			change(&s, &r)
			_, err := SendRequest(t.Context(), d.dial(), &s, &r)
			if d.serving.Wait(); err == nil || d.handled.Load() != 0 || d.RefusedRequests() != 1 {
				t.Errorf("%s: %v; %d handled, %d refused", name, err, d.handled.Load(), d.RefusedRequests())
			}
		}
	})
}

type capturingConn struct {
	net.Conn
	sent []byte
}

func (r *capturingConn) Write(b []byte) (int, error) {
	r.sent = append(r.sent, b...)
	return r.Conn.Write(b)
}

func TestReplayedOrLateRequestIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newTestDirector(t, nil)
		first := &capturingConn{Conn: d.dial()}
		if _, err := SendRequest(t.Context(), first, d.Share, &drainRequest); err != nil || bytes.Contains(first.sent, []byte("drain")) {
			t.Fatalf("sent %q, %v", first.sent, err)
		}
		again := d.dial()
		go again.Write(first.sent)
		_, _ = io.Copy(io.Discard, again)

		late, err := seal.Client(d.dial(), d.Share.Keys, encryptionKeyPurpose(d.Share))
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * requestArrivalTimeout)
		_ = sendJSON(late, drainRequest)
		if d.serving.Wait(); d.handled.Load() != 1 || d.RefusedRequests() != 2 {
			t.Errorf("%d handled, %d refused", d.handled.Load(), d.RefusedRequests())
		}
	})
}

func TestConcurrentCommandsAreLimitedAndCancelledOnDisconnect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, start := newTestDirector(t, nil), time.Now()
		d.Handle = func(ctx context.Context, r *Request) ([]byte, error) {
			if r.IsCommand() {
				<-ctx.Done()
			}
			return nil, nil
		}
		ctx, giveUp := context.WithCancel(t.Context())
		for range maxConcurrentCommands + 3 {
			go SendRequest(ctx, d.dial(), d.Share, &drainRequest)
		}
		synctest.Wait()
		_, err := SendRequest(ctx, d.dial(), d.Share, &Request{To: "d2", Method: "GET", Resource: "/status"})
		giveUp()
		if d.serving.Wait(); err != nil || d.RefusedRequests() != 3 || time.Since(start) > 0 {
			t.Errorf("a question: %v; %d refused; ended after %v", err, d.RefusedRequests(), time.Since(start))
		}
	})
}

// Whatever a holder of the key sends, only a listed route is handled.
func FuzzRequest(f *testing.F) {
	f.Add([]byte(`{"to":"d2","method":"GET","resource":"/events?after=1"}`))
	f.Add([]byte(`{"to":"d2","method":"POST /drain","resource":""}`))
	d := newTestDirector(f, nil)
	f.Fuzz(func(t *testing.T, frame []byte) {
		d.Handle = func(_ context.Context, r *Request) ([]byte, error) {
			if !strings.HasPrefix(r.Resource, "/") || !slices.Contains(allowedRoutes, r.Method+" "+strings.Split(r.Resource, "?")[0]) {
				t.Errorf("handled %+v", r)
			}
			return nil, nil
		}
		c := d.dial()
		if stream, err := seal.Client(c, d.Share.Keys, encryptionKeyPurpose(d.Share)); err == nil {
			_ = stream.Write(frame)
		}
		c.Close()
		d.serving.Wait()
	})
}
