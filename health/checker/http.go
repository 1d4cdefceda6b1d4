package checker

import (
	"cmp"
	"crypto/md5"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"saru/health"
)

const (
	maxRedirects   = 7
	maxHeaderBytes = 64 << 10 // bytes
)

// An httpCheck is the compiled form of a health.HTTP. It writes its own requests, parses the
// usual response itself (simpleResponse), and leaves other responses to net/http. An
// http.Transport would add three goroutines to every run.
type httpCheck struct {
	// firstURL is the URL to request first. It has no port, and may have no host.
	firstURL pageURL
	request  *httpRequest
	// proxyConnectRequest opens a tunnel through a proxy.
	proxyConnectRequest *httpRequest
	usesHTTP2           bool
	targetIsProxy       bool
	followsRedirects    bool
	passingStatusRanges [][2]int
	rejectPattern       *health.Pattern
	expectedBodyMD5     string
}

// A pageURL is the URL of a page, with the real server's port from which the check requests
// it.
type pageURL struct {
	scheme, host, path string
	port               uint16
}

func (p pageURL) String() string { return p.scheme + "://" + p.host + p.path }

func (p pageURL) hostname() string { return (&url.URL{Host: p.host}).Hostname() }

func newHTTPCheck(kind string, p *health.HTTP) *httpCheck {
	c := &httpCheck{
		firstURL:  pageURL{scheme: strings.TrimSuffix(kind, "_proxy"), host: p.Host, path: cmp.Or(p.Path, "/")},
		usesHTTP2: p.HTTP2, targetIsProxy: kind == "http_proxy", followsRedirects: p.Follow, rejectPattern: compilePattern(p.Reject), expectedBodyMD5: p.MD5,
	}
	// The configuration was validated, so this cannot fail.
	c.passingStatusRanges, _ = p.Statuses()
	if u, err := url.Parse(p.Path); err == nil && u.IsAbs() {
		c.firstURL.host, c.firstURL.path = cmp.Or(p.Host, u.Host), u.RequestURI()
		if c.targetIsProxy {
			c.firstURL.scheme, c.firstURL.host = u.Scheme, u.Host
		}
	}
	headers := parseHeaders(p.Headers)
	if user, password, has := parseURLCredentials(p.Path); has {
		headers.Set("Authorization", "Basic "+basicAuthToken(user, password))
	}
	if p.User != "" && c.targetIsProxy {
		headers.Set(proxyAuthorizationHeader, "Basic "+basicAuthToken(p.User, p.Password))
	} else if p.User != "" {
		headers.Set("Authorization", "Basic "+basicAuthToken(p.User, p.Password))
	}
	method := http.MethodGet
	if p.Body != "" {
		method = http.MethodPost
	}
	c.request = newHTTPRequest(cmp.Or(p.Method, method), headers, p.Body)
	c.proxyConnectRequest = newHTTPRequest(http.MethodConnect, http.Header{proxyAuthorizationHeader: headers[proxyAuthorizationHeader]}, "")
	return c
}

// urlAtTarget fills in the target's port, and the target's address as the host if the URL has
// none. Such a host includes the port, unless that is the scheme's default (RFC 9110, section
// 7.2) or the server is known to pass only without it.
func (s *session) urlAtTarget(at pageURL) pageURL {
	at.port = s.Probe.Target.Port()
	if at.host == "" {
		at.host = urlHost(s.Probe.Target.Addr())
		if s.hostHeaderNeedsPort(at) && s.history.workingHostHeaderForm != hostHeaderWithoutPort {
			at.host += ":" + strconv.Itoa(int(at.port))
		}
	}
	return at
}

func (s *session) hostHeaderNeedsPort(at pageURL) bool {
	return s.Probe.Target.Port() != defaultPort(at.scheme) && s.Probe.Check.Kind != "http_proxy"
}

func defaultPort(scheme string) uint16 {
	switch scheme {
	case "http":
		return 80
	case "https":
		return 443
	}
	return 0
}

func inRanges(code int, ranges [][2]int) bool {
	return slices.ContainsFunc(ranges, func(r [2]int) bool { return r[0] <= code && code <= r[1] })
}

// A hostHeaderForm records whether a server has passed with or without the port in the Host
// header. It matters only if the check configures no host.
type hostHeaderForm uint8

const (
	hostHeaderFormUnknown hostHeaderForm = iota
	hostHeaderWithPort
	hostHeaderWithoutPort
)

// checkHTTP gets the page, and finds out which default Host header the server wants. Some
// servers need the port. Others pass only without it, as version 0.2.0 sent it: they compare
// the whole header, or redirect to "https://" and the header. The first pass settles the form,
// so that a server that fails later gets no second chance.
func (s *session) checkHTTP(c *httpCheck) error {
	err := s.fetchAndVerifyPage(c)
	if s.history.workingHostHeaderForm != hostHeaderFormUnknown || c.firstURL.host != "" || !s.hostHeaderNeedsPort(c.firstURL) {
		return err
	}
	if err == nil {
		s.history.workingHostHeaderForm = hostHeaderWithPort
		return nil
	}
	mayRepeat := c.request.Method == http.MethodGet || c.request.Method == http.MethodHead
	if !mayRepeat || !s.hasConnected || s.isPastDeadline() || isLocalError(err) {
		return err
	}
	step := s.currentStep
	s.history.workingHostHeaderForm = hostHeaderWithoutPort
	if s.fetchAndVerifyPage(c) == nil {
		return nil
	}
	s.history.workingHostHeaderForm, s.currentStep = hostHeaderFormUnknown, step
	return err
}

func (s *session) fetchAndVerifyPage(c *httpCheck) error {
	err := s.followRedirects(c, (*session).handshakeTLS)
	if !c.usesHTTP2 && s.isDataDuringTLSRenegotiation(err) {
		return s.followRedirects(c, (*session).handshakeWithoutRenegotiation)
	}
	return err
}

// A tlsHandshakeFunc does the client's TLS handshake on conn, as session.handshakeTLS does.
type tlsHandshakeFunc func(s *session, conn net.Conn, host string) (net.Conn, error)

func (s *session) followRedirects(c *httpCheck, handshake tlsHandshakeFunc) error {
	at, request := s.urlAtTarget(c.firstURL), c.request
	for range 1 + maxRedirects {
		response, conn, err := s.fetch(c, request, at, handshake)
		if err != nil {
			return err
		}
		code := response.StatusCode
		if inRanges(code, c.passingStatusRanges) {
			return s.verifyBody(c, response, conn)
		}
		location := response.Header.Get("Location")
		if !c.followsRedirects || code/100 != 3 || location == "" {
			return badReplyError(response.Status)
		}
		next, err := s.resolveRedirect(at, location)
		if err != nil {
			return err
		}
		at, request = next, request.afterRedirect(code, at.scheme == "https" && next.scheme != "https")
	}
	return errors.New("too many redirects")
}

// fetch connects and sends one request. It also returns the connection, if nothing but the
// response's body reads from it.
func (s *session) fetch(c *httpCheck, request *httpRequest, at pageURL, handshake tlsHandshakeFunc) (*http.Response, net.Conn, error) {
	secure, target := at.scheme == "https", at.path
	if c.targetIsProxy {
		at.port = s.Probe.Target.Port()
		if !secure {
			target = at.String()
		}
	}
	conn, err := s.dialPort("tcp", at.port)
	if err == nil && secure && c.targetIsProxy {
		err, request = s.openProxyTunnel(conn, c.proxyConnectRequest, at), request.withoutProxyLogin()
	}
	if err == nil && secure {
		conn, err = handshake(s, conn, at.hostname())
	}
	if err != nil {
		return nil, nil, err
	}
	if c.usesHTTP2 {
		response, err := s.roundTripHTTP2(conn, request, at)
		return response, nil, err
	}
	response, err := s.roundTrip(conn, request, target, at.host)
	return response, conn, err
}

func (s *session) openProxyTunnel(proxy net.Conn, connect *httpRequest, to pageURL) error {
	authority := net.JoinHostPort(to.hostname(), cmp.Or((&url.URL{Host: to.host}).Port(), "443"))
	response, err := s.roundTrip(proxy, connect, authority, authority)
	if err == nil && response.StatusCode/100 != 2 {
		return badReplyError(response.Status)
	}
	return err
}

// roundTrip returns the final response. The caller must bound its reading of the body.
func (s *session) roundTrip(conn net.Conn, request *httpRequest, target, host string) (*http.Response, error) {
	s.currentStep = request.Method
	st := s.newStream(conn)
	if err := st.writeAll(request.Method, " ", strings.ReplaceAll(target, " ", "%20"), " HTTP/1.1\r\nHost: ", host, "\r\n", request.textAfterHostHeader); err != nil {
		return nil, err
	}
	st.conn.bytesLeft = maxHeaderBytes
	for {
		response, err := st.readResponse(&request.Request)
		if err != nil && st.conn.bytesLeft <= 0 {
			return nil, errAnswerTooLong
		}
		if err != nil || response.StatusCode >= http.StatusOK || response.StatusCode == http.StatusSwitchingProtocols {
			st.conn.bytesLeft = math.MaxInt
			return response, err
		}
	}
}

// resolveRedirect returns the URL that a Location header names, if the target serves it. A
// server behind LVS-NAT names the service's port and not its own, so the port changes only
// with the scheme or with another explicit port.
func (s *session) resolveRedirect(from pageURL, location string) (pageURL, error) {
	base, err := url.Parse(from.String())
	if err != nil {
		return pageURL{}, err
	}
	u, err := base.Parse(location)
	if err != nil {
		return pageURL{}, err
	}
	sameHost := strings.EqualFold(u.Hostname(), base.Hostname()) || u.Hostname() == s.Probe.Target.Addr().String()
	if defaultPort(u.Scheme) == 0 || !sameHost {
		return pageURL{}, fmt.Errorf("redirect to another host, %s; set host to that name, or accept the status", u.Redacted())
	}
	to := pageURL{scheme: u.Scheme, host: u.Host, path: u.RequestURI(), port: from.port}
	if u.Scheme != base.Scheme || u.Port() != "" && u.Port() != base.Port() {
		port, err := strconv.ParseUint(cmp.Or(u.Port(), fmt.Sprint(defaultPort(u.Scheme))), 10, 16)
		if err != nil {
			return pageURL{}, fmt.Errorf("redirect to the invalid port %s", u.Port())
		}
		to.port = uint16(port)
	}
	return to, nil
}

// verifyBody reads the body even if nothing is expected of it, because a half-dead server
// still sends headers.
func (s *session) verifyBody(c *httpCheck, response *http.Response, conn net.Conn) error {
	s.currentStep = "body"
	content, err := s.readLimitedContent(response.Body)
	if err != nil && !isHarmlessTruncation(response, len(content), err) {
		return err
	}
	if len(content) < maxContentBytes {
		resetConnOnClose(conn)
	}
	if c.expectedBodyMD5 != "" {
		digest := md5.New()
		digest.Write(content)
		if len(content) == maxContentBytes {
			if _, err := io.Copy(digest, response.Body); err != nil {
				return err
			}
		}
		if sum := hex.EncodeToString(digest.Sum(nil)); !strings.EqualFold(sum, c.expectedBodyMD5) {
			return fmt.Errorf("MD5 is %s, not %s", sum, c.expectedBodyMD5)
		}
	}
	if c.rejectPattern != nil {
		if found, err := c.rejectPattern.Match(content); found || err != nil {
			return cmp.Or(err, fmt.Errorf("found the rejected /%v/", c.rejectPattern))
		}
	}
	return s.matchExpected(content)
}

// resetConnOnClose makes the close of a connection send a reset, which saves a packet and
// the server's TIME_WAIT. The answer must be complete, or the server logs an error. A
// connection with TLS still ends in order, so that its close_notify arrives.
func resetConnOnClose(conn net.Conn) {
	switch conn := conn.(type) {
	case *lazyPollConn:
		conn.resetOnClose()
	case fileConn:
		_ = conn.raw().Control(func(fd uintptr) { (&socket{fd: int(fd)}).resetOnClose() })
	}
}

// isHarmlessTruncation reports whether an error is only the abrupt end of a short body. Health
// scripts under inetd often send a wrong Content-Length, and since they never read the
// request, their close becomes a TCP reset.
func isHarmlessTruncation(r *http.Response, received int, err error) bool {
	const short = 1 << 10
	ended := errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET)
	begun := received > 0 || r.ContentLength < 0
	return r.ProtoMajor < 2 && ended && begun && len(r.TransferEncoding) == 0 && max(r.ContentLength, int64(received)) <= short
}
