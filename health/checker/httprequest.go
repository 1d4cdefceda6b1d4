package checker

import (
	"fmt"
	"net/http"
	"strings"

	"saru/internal/check/checkspec"
)

const proxyAuthorizationHeader = "Proxy-Authorization"

// An httpRequest is a request without its URL. All runs of a check share it.
type httpRequest struct {
	// Only Method and Header of the Request are set.
	http.Request
	body string
	// textAfterHostHeader is the rest of the request in HTTP/1.1, ready to send: the other
	// headers and the body.
	textAfterHostHeader string
}

// parseHeaders parses lines that have been validated.
func parseHeaders(lines *[]string) http.Header {
	headers := http.Header{}
	for _, line := range checkspec.SliceOrNil(lines) {
		name, value, _ := strings.Cut(line, ":")
		headers.Add(strings.TrimSpace(name), strings.TrimSpace(value))
	}
	return headers
}

// newHTTPRequest builds a request, and adds User-Agent and Accept unless headers has them. It
// changes and retains the map.
func newHTTPRequest(method string, headers http.Header, body string) *httpRequest {
	for name, value := range map[string]string{"User-Agent": "checkd", "Accept": "*/*"} {
		if headers[name] == nil {
			headers.Set(name, value)
		}
	}
	var rest strings.Builder
	// Writing to a Builder cannot fail.
	_ = headers.Write(&rest)
	if body != "" || method == http.MethodPost || method == http.MethodPut || method == http.MethodPatch {
		fmt.Fprintf(&rest, "Content-Length: %d\r\n", len(body)) // RFC 9110, section 8.6
	}
	if headers["Connection"] == nil {
		rest.WriteString("Connection: close\r\n")
	}
	return &httpRequest{http.Request{Method: method, Header: headers}, body, rest.String() + "\r\n" + body}
}

// afterRedirect returns the request that follows a redirect (RFC 9110, section 15.4). A
// request that leaves TLS loses the operator's headers and body, since they may be secret.
func (r *httpRequest) afterRedirect(code int, leavesTLS bool) *httpRequest {
	method := r.Method
	headers := r.Header.Clone()
	body := r.body
	isSeeOther := code == http.StatusSeeOther && method != http.MethodHead
	isMovedPost := code <= http.StatusFound && method == http.MethodPost
	if isSeeOther || isMovedPost {
		method, body = http.MethodGet, ""
		headers.Del("Content-Type")
	}
	if leavesTLS {
		headers, body = http.Header{proxyAuthorizationHeader: headers[proxyAuthorizationHeader]}, ""
	}
	return newHTTPRequest(method, headers, body)
}

// withoutProxyLogin returns the request without the proxy's login, which the origin must not
// see.
func (r *httpRequest) withoutProxyLogin() *httpRequest {
	if r.Header[proxyAuthorizationHeader] == nil {
		return r
	}
	headers := r.Header.Clone()
	headers.Del(proxyAuthorizationHeader)
	return newHTTPRequest(r.Method, headers, r.body)
}
