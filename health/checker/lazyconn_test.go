package checker

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"saru/health"
)

// The answer never ends, and is always there when the check reads.
func TestEndlessBodyEndsAtTheTimeoutOrWhenCanceled(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	endless := func(begun func()) *health.TargetCheck {
		return newCheck("http", listen(t, func(conn net.Conn) {
			_, err := io.WriteString(conn, "HTTP/1.1 200 OK\r\n\r\n")
			for text := make([]byte, 1<<16); err == nil; begun() {
				_, err = conn.Write(text)
			}
		}), &health.HTTP{MD5: strings.Repeat("0", 32)})
	}
	expectFailure(t, endless(func() {}), timeoutCause)
	if r := Run(ctx, endless(cancel)); r.Outcome != Inconclusive || r.Duration >= longTimeout {
		t.Errorf("%+v", r)
	}
}

func TestRequestLargerThanTheSocketsBufferArrivesWhole(t *testing.T) {
	needNamespaces(t)
	setSysctl(t, "net.ipv4.tcp_wmem", "4096 4096 4096")
	body := strings.Repeat("0123456789", 6000)
	server := listen(t, func(conn net.Conn) {
		if request, err := http.ReadRequest(bufio.NewReader(conn)); err == nil {
			got, _ := io.ReadAll(request.Body)
			fmt.Fprintf(conn, "HTTP/1.1 200 OK\r\n\r\n%t", string(got) == body)
		}
	})
	expectPass(t, newCheck("http", server, &health.HTTP{Body: body, Expect: "true"}))
}
