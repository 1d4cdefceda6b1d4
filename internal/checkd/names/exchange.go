package names

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/miekg/dns"
)

const (
	// retryDelay is how long a query goes unanswered before the other transport is tried too, and
	// before its datagram is first sent again.
	retryDelay = 500 * time.Millisecond
	// maxDatagramSize fits into the smallest MTU of IPv6.
	maxDatagramSize = 1232
)

// These errors name no port, so that the status stays the same while a failure lasts.
var (
	errNotFound      = errors.New("there is no such name, or it has no such record")
	errTimeout       = errors.New("the name server does not answer")
	errServerFailure = errors.New("the name server answers SERVFAIL")
	errRefused       = errors.New("the name server refuses the query")
	errMalformed     = errors.New("the name server's answer is malformed")
	errNeedsTCP      = errors.New("the answer is too long for UDP, and the name server gives none over TCP")
)

// A transport is the name that package net has for it.
type transport string

const (
	overTCP transport = "tcp"
	overUDP transport = "udp"
)

func (t transport) other() transport {
	if t == overTCP {
		return overUDP
	}
	return overTCP
}

// An exchange is one question to one name server.
type exchange struct {
	server   netip.AddrPort
	question dns.Question
	// timeout applies to each transport.
	timeout time.Duration
	// isTCPOpen is true if the server has answered over TCP before.
	isTCPOpen bool
}

// run asks over the first transport, and also over the other one if the first fails or is slow.
// It returns the earliest usable reply, which may say that the name does not exist.
func (e exchange) run(ctx context.Context, first transport) (*dns.Msg, transport, error) {
	type result struct {
		reply *dns.Msg
		via   transport
		err   error
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan result, 2)
	start := func(via transport) {
		running.Go(func() {
			reply, err := e.askOver(ctx, via)
			results <- result{reply, via, err}
		})
	}
	start(first)
	startOther := sync.OnceFunc(func() { start(first.other()) })
	slow := time.After(retryDelay)
	failures := map[transport]error{}
	for len(failures) < cap(results) {
		select {
		case <-slow:
		case r := <-results:
			if r.err == nil {
				return r.reply, r.via, nil
			}
			failures[r.via] = r.err
			// After the server's own word, a firewall that drops TCP need not be waited out.
			hasReplied := errors.Is(r.err, errRefused) || errors.Is(r.err, errServerFailure)
			if r.via == overUDP && hasReplied && !e.isTCPOpen {
				return nil, first, r.err
			}
		}
		startOther()
	}
	if errors.Is(failures[overTCP], errRefused) {
		return nil, first, errRefused
	}
	return nil, first, failures[overUDP]
}

func (e exchange) askOver(ctx context.Context, via transport) (*dns.Msg, error) {
	ctx, cancel := context.WithTimeout(ctx, e.timeout)
	defer cancel()
	socket, err := new(net.Dialer).DialContext(ctx, string(via), e.server.String())
	if err != nil {
		return nil, simplifyError(ctx, err)
	}
	defer socket.Close()
	defer context.AfterFunc(ctx, func() { socket.Close() })()

	conn := &dns.Conn{Conn: socket, UDPSize: dns.DefaultMsgSize}
	query := new(dns.Msg).SetQuestion(e.question.Name, e.question.Qtype).SetEdns0(maxDatagramSize, false)
	for wait := retryDelay; ; wait *= 2 {
		if via == overUDP {
			_ = conn.SetReadDeadline(time.Now().Add(wait)) // If the socket is closed, the write fails too.
		}
		reply, err := sendAndReceive(conn, query, via)
		if err == nil {
			return reply, checkReply(reply, via)
		}
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return nil, simplifyError(ctx, err)
		}
	}
}

// sendAndReceive skips datagrams that are no reply to the query, because anybody can send those.
func sendAndReceive(conn *dns.Conn, query *dns.Msg, via transport) (*dns.Msg, error) {
	if err := conn.WriteMsg(query); err != nil {
		return nil, err
	}
	for {
		packet, err := conn.ReadMsgHeader(nil)
		if err != nil && !errors.Is(err, dns.ErrShortRead) {
			return nil, err
		}
		if reply := parseReply(packet, query); reply != nil {
			return reply, nil
		}
		if via == overTCP {
			return nil, errMalformed
		}
	}
}

// simplifyError takes the addresses out of a socket's error.
func simplifyError(ctx context.Context, err error) error {
	if ctx.Err() != nil || os.IsTimeout(err) {
		return errTimeout
	}
	if errno, is := errors.AsType[syscall.Errno](err); is {
		err = errno
	}
	return fmt.Errorf("cannot ask the name server: %w", err)
}
