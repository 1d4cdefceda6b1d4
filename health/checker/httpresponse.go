package checker

import (
	"bytes"
	"io"
	"net/http"
	"strconv"

	"golang.org/x/net/http/httpguts"
)

// readResponse is like http.ReadResponse, but a simpleResponse has no Header. The result is
// valid until the next call.
func (st *textStream) readResponse(request *http.Request) (*http.Response, error) {
	if _, err := st.Peek(1); err == io.EOF {
		return nil, io.ErrUnexpectedEOF
	} else if err != nil {
		return nil, err
	}
	received, _ := st.Peek(st.Buffered())
	if request.Method != http.MethodHead && st.simpleResponse.parse(received) {
		return &st.simpleResponse.Response, nil
	}
	return http.ReadResponse(st.Reader, request)
}

// A simpleResponse is what nearly every run gets from a healthy server: the status 200, plain
// header lines, a Content-Length and the whole body, all in the first read. For such a
// response net/http would build a map of headers that the check never looks at.
type simpleResponse struct {
	http.Response
	body simpleBody
}

type simpleBody struct{ bytes.Reader }

func (*simpleBody) Close() error { return nil }

// parse reports whether text is a simpleResponse. It refuses all that is doubtful, so that
// net/http alone decides what is malformed. The body refers to text.
func (r *simpleResponse) parse(text []byte) bool {
	line, text, ok := cutPrintableLine(text)
	proto, status, _ := bytes.Cut(line, []byte(" "))
	if !ok || string(proto) != "HTTP/1.1" && string(proto) != "HTTP/1.0" || !bytes.HasPrefix(status, []byte("200 ")) {
		return false
	}
	length := -1
	for {
		line, text, ok = cutPrintableLine(text)
		if !ok {
			return false
		} else if len(line) == 0 {
			break
		}
		name, value, ok := bytes.Cut(line, []byte(":"))
		switch {
		case !ok || !httpguts.ValidHeaderFieldName(string(name)) || headerNameEquals(name, "Transfer-Encoding"):
			return false
		case headerNameEquals(name, "Content-Length"):
			n, err := strconv.ParseUint(string(bytes.TrimSpace(value)), 10, 16)
			if err != nil || length >= 0 {
				return false
			}
			length = int(n)
		}
	}
	if length != len(text) {
		return false
	}
	r.body.Reset(text)
	r.Response = http.Response{
		Status: string(status), StatusCode: http.StatusOK, ProtoMajor: 1, ProtoMinor: int(proto[len(proto)-1] - '0'),
		ContentLength: int64(length), Body: &r.body,
	}
	return true
}

// cutPrintableLine cuts off a line that consists of printable ASCII and ends with CRLF.
func cutPrintableLine(text []byte) (line, rest []byte, ok bool) {
	for i, c := range text {
		if c < ' ' || c > '~' {
			rest, ok = bytes.CutPrefix(text[i:], []byte("\r\n"))
			return text[:i], rest, ok
		}
	}
	return nil, nil, false
}

func headerNameEquals(name []byte, want string) bool {
	return len(name) == len(want) && bytes.EqualFold(name, []byte(want))
}
