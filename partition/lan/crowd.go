package lan

import (
	"context"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/limit"
)

// Any host can send requests, and an answer costs some 40 µs in the real-time class.
// So ARP and neighbour discovery are each rate-limited, in total and per host: one
// host's flood must not starve the others. Refused messages are still read, to find
// the other hosts' messages among them. The kernel drops messages that overflow the
// socket.
const (
	messagesPerSecond = 2500
	messagesAtOnce    = 1000
	messagesOfHost    = 250   // a second; a router asks for many addresses at once
	refusedPerSecond  = 50000 // at some 2 µs
)

// keepMany enlarges a socket's buffer for a burst. The kernel counts 1 to 2 KiB a
// message, so the default holds some 250.
func keepMany(fd int) error {
	return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, messagesAtOnce<<10) // it doubles that
}

// A crowd rate-limits the senders of one kind of message.
type crowd struct {
	each         limit.SenderLimiter
	all, refused limit.RateLimiter
}

func newCrowd() *crowd {
	return &crowd{
		each:    limit.SenderLimiter{Interval: time.Second / messagesOfHost, Burst: messagesAtOnce},
		all:     limit.RateLimiter{Interval: time.Second / messagesPerSecond, Burst: messagesAtOnce},
		refused: limit.RateLimiter{Interval: time.Second / refusedPerSecond, Burst: messagesAtOnce},
	}
}

// admits waits for a frame's turn, and reports whether to answer it.
func (c *crowd) admits(ctx context.Context, frame []byte) bool {
	if c.each.Allow(hostOf(frame), time.Now()) {
		return c.all.Wait(ctx)
	}
	c.refused.Wait(ctx)
	return false
}

// delayed returns how many messages had to wait or were refused.
func (c *crowd) delayed() uint64 { return c.all.Delayed() + c.each.Refused() }

// hostOf returns a frame's source MAC, encoded as an IP address.
func hostOf(frame []byte) netip.Addr {
	var a [16]byte
	if len(frame) >= 12 {
		copy(a[:], frame[6:12])
	}
	return netip.AddrFrom16(a)
}
