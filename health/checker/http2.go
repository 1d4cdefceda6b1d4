package checker

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
)

const alpnHTTP2 = "h2"

// roundTripHTTP2 sends a request by HTTP/2 and returns the response. Any TLS handshake has
// been done on conn already, so net/http is told to speak unencrypted HTTP/2 with prior
// knowledge (RFC 9113, section 3.3).
func (s *session) roundTripHTTP2(conn net.Conn, request *httpRequest, at pageURL) (*http.Response, error) {
	s.currentStep = request.Method
	filter := &http2FrameFilter{Conn: conn}
	transport := &http.Transport{
		DialContext: func(context.Context, string, string) (net.Conn, error) { return filter, nil },
		Protocols:   new(http.Protocols), DisableCompression: true, MaxResponseHeaderBytes: maxHeaderBytes,
		HTTP2: &http.HTTP2Config{MaxReadFrameSize: 16 << 10, MaxReceiveBufferPerStream: maxContentBytes},
	}
	transport.Protocols.SetUnencryptedHTTP2(true)
	ctx := s.contextWithDeadline(s.deadline)
	client, err := transport.NewClientConn(ctx, "http", s.Probe.Target.String())
	if err != nil {
		return nil, err
	}
	s.addCleanup(func() { client.Close() })
	r := request.WithContext(ctx)
	r.URL = &url.URL{Scheme: at.scheme, Host: at.host}
	// URL.Opaque would take a path that begins with "//" for a host.
	if path := strings.ReplaceAll(at.path, " ", "%20"); strings.HasPrefix(path, "//") {
		r.URL.Path, r.URL.RawQuery, _ = strings.Cut(path, "?")
		r.URL.RawPath = r.URL.Path
		r.URL.Path, _ = url.PathUnescape(r.URL.Path)
	} else {
		r.URL.Opaque = path
	}
	if request.body != "" {
		r.Body, r.ContentLength = io.NopCloser(strings.NewReader(request.body)), int64(len(request.body))
	}
	response, err := client.RoundTrip(r)
	// If reading fails before the request is sent, net/http reports only that it has no connection.
	if cause := filter.firstFrameErr.Load(); err != nil && cause != nil && !errors.Is(*cause, net.ErrClosed) {
		return nil, *cause
	}
	return response, err
}

// The header and the types of HTTP/2's frames (RFC 9113, sections 4.1 and 6).
const (
	http2FrameHeaderSize = 9 // length (3) | type (1) | flags (1) | stream (4)

	http2FramePriority = 2
	http2FrameSettings = 4
	// http2FrameContinuation is the last type that the RFC defines.
	http2FrameContinuation = 9
)

var errNotHTTP2 = errors.New("the server does not speak HTTP/2")

// A http2FrameFilter drops the frames that a client may ignore, such as ORIGIN and ALTSVC.
// net/http writes a line to the log for each of them, so a server could fill the log.
type http2FrameFilter struct {
	net.Conn
	// firstFrameErr is why the first frame could not be read.
	firstFrameErr   atomic.Pointer[error]
	hasSeenSettings bool
	headerBuffer    [http2FrameHeaderSize]byte
	// unreadHeader is the part of buffer that the reader has yet to get.
	unreadHeader []byte
	// unreadPayloadBytes is the number of bytes of the current frame that follow its header.
	unreadPayloadBytes int
}

func (f *http2FrameFilter) Read(b []byte) (n int, err error) {
	for len(f.unreadHeader) == 0 && f.unreadPayloadBytes == 0 {
		if err := f.readFrameHeader(); err != nil {
			if !f.hasSeenSettings {
				f.firstFrameErr.CompareAndSwap(nil, new(err))
			}
			return 0, err
		}
	}
	if len(f.unreadHeader) > 0 {
		n = copy(b, f.unreadHeader)
		f.unreadHeader = f.unreadHeader[n:]
		return n, nil
	}
	n, err = f.Conn.Read(b[:min(len(b), f.unreadPayloadBytes)])
	f.unreadPayloadBytes -= n
	return n, err
}

func (f *http2FrameFilter) readFrameHeader() error {
	h := f.headerBuffer[:]
	if _, err := io.ReadFull(f.Conn, h); err != nil {
		return err
	}
	length, kind := int(h[0])<<16|int(h[1])<<8|int(h[2]), h[3]
	switch {
	case !f.hasSeenSettings && kind != http2FrameSettings:
		return errNotHTTP2
	case kind == http2FramePriority || kind > http2FrameContinuation:
		_, err := io.CopyN(io.Discard, f.Conn, int64(length))
		return err
	}
	f.hasSeenSettings = true
	f.unreadHeader = h
	f.unreadPayloadBytes = length
	return nil
}
