package checker

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"
	"time"

	"saru/health"
)

const nginxResponse = "HTTP/1.1 200 OK\r\nServer: nginx/1.22.1\r\nDate: Sat, 26 Dec 2026 06:00:00 GMT\r\n" +
	"Content-Type: text/plain\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok"

// summarizeResponse returns all that a check takes from a response.
func summarizeResponse(r *http.Response, err error) string {
	if err != nil {
		return "error: " + err.Error()
	}
	var location string
	if r.StatusCode/100 == 3 {
		location = r.Header.Get("Location")
	}
	body, err := io.ReadAll(r.Body)
	return fmt.Sprintf("%d.%d %d %q %q %d %q %q %v", r.ProtoMajor, r.ProtoMinor, r.StatusCode, r.Status, location, r.ContentLength, r.TransferEncoding, body, err)
}

// compareWithNetHTTP reads an answer in both ways. Its first read has at most first bytes.
func compareWithNetHTTP(t *testing.T, answer string, first int, method string, end error) {
	first = min(first, len(answer))
	server := func() io.Reader {
		return io.MultiReader(strings.NewReader(answer[:first]), strings.NewReader(answer[first:]), iotest.ErrReader(end))
	}
	request := &http.Request{Method: method}
	st := &textStream{Reader: bufio.NewReader(server())}
	got, want := summarizeResponse(st.readResponse(request)), summarizeResponse(http.ReadResponse(bufio.NewReader(server()), request))
	if got != want {
		t.Fatalf("%s, %q then %q:\n got %s\nwant %s", method, answer[:first], answer[first:], got, want)
	}
}

func FuzzResponseIsReadAsByNetHTTP(f *testing.F) {
	for _, answer := range []string{"", nginxResponse, "HTTP/1.0 200 \r\ncontent-length:0\r\n\r\n"} {
		f.Add(answer, uint16(1000), uint8(0), false)
	}
	for _, line := range []string{
		"Content-Length: 2", "Content-Length: 3", "Content-Length : 3", "transfer-encoding: chunked", "Transfer-Encoding: identity",
		"Trailer: Content-Length", " folded", ": nameless", "Location: /",
	} {
		f.Add(strings.Replace(nginxResponse, "Connection: close", line, 1), uint16(1000), uint8(0), true)
	}
	f.Fuzz(func(t *testing.T, answer string, first uint16, method uint8, reset bool) {
		end := io.EOF
		if reset {
			end = syscall.ECONNRESET
		}
		compareWithNetHTTP(t, answer, int(first), []string{"GET", "HEAD", "POST", "CONNECT"}[method%4], end)
	})
}

func TestFastParserAgreesWithNetHTTPOnMutatedResponses(t *testing.T) {
	const usual = "HTTP/1.1 200 OK\r\nA: b\r\nContent-Length: 2\r\n\r\nok"
	for i := range len(usual) {
		compareWithNetHTTP(t, usual, i, "GET", io.EOF)
		compareWithNetHTTP(t, usual, i, "HEAD", io.EOF)
		compareWithNetHTTP(t, usual[:i], 1000, "GET", syscall.ECONNRESET)
		compareWithNetHTTP(t, usual[:i]+usual[i+1:], 1000, "GET", io.EOF)
		for c := range 256 {
			changed := usual[:i] + string([]byte{byte(c)})
			compareWithNetHTTP(t, changed+usual[i:], 1000, "GET", io.EOF)
			compareWithNetHTTP(t, changed+usual[i+1:], 1000, "GET", io.EOF)
		}
	}
}

func TestResponseOfNginxTakesTheFastParser(t *testing.T) {
	if !new(simpleResponse).parse([]byte(nginxResponse)) {
		t.Error("it is left to net/http")
	}
}

// The second form of the Host header is tried only after a failure.
func TestPassingHTTPCheckConnectsOnce(t *testing.T) {
	p := newCheck("http", ":8080", &health.HTTP{})
	cc, h, connections := compileCheck(p.Check), new(runHistory), 0
	cc.openConn = func(context.Context, *health.TargetCheck, string, uint16, time.Time) (net.Conn, error) {
		connections++
		return cannedConn{strings.NewReader(nginxResponse)}, nil
	}
	for runs := 1; runs <= 3; runs++ {
		if r := cc.run(t.Context(), p, h); r.Outcome != Passed || connections != runs {
			t.Fatalf("run %d: %v %s, %d connections", runs, r.Outcome, r.Cause, connections)
		}
	}
}
