package lan

import (
	"context"
	"net/netip"
	"time"

	"saru/internal/base/limit"
)

// Any host can send requests, and an answer costs some 40 µs in the real-time class.
// So ARP and neighbour discovery are each rate-limited, in total and per host: one
// host's flood must not starve the others. Refused messages are still read, to find
// the other hosts' messages among them. The kernel drops messages that overflow the
// socket.
const (
	maxMessagesPerSecond = 2500
	messageBurst         = 1000
	// The limit for one host is generous, since a router asks for many addresses at once.
	maxMessagesPerHostPerSecond = 250
	// Reading and refusing a message costs about 2 µs.
	maxDiscardsPerSecond = 50000
)

// receiveBufferBytes makes room for a burst in a socket's buffer. The kernel charges 1 to 2 KiB
// for each message, so the default buffer holds about 250. The kernel doubles this value.
const receiveBufferBytes = messageBurst << 10

// A senderLimiter rate-limits one kind of message, for each sender and in total.
type senderLimiter struct {
	perSenderLimiter limit.SenderLimiter
	// totalLimiter limits the messages of all senders that are answered. discardLimiter limits
	// how fast the messages beyond a sender's limit are read and discarded.
	totalLimiter, discardLimiter limit.RateLimiter
}

func newSenderLimiter() *senderLimiter {
	return &senderLimiter{
		perSenderLimiter: limit.SenderLimiter{Interval: time.Second / maxMessagesPerHostPerSecond, Burst: messageBurst},
		totalLimiter:     limit.RateLimiter{Interval: time.Second / maxMessagesPerSecond, Burst: messageBurst},
		discardLimiter:   limit.RateLimiter{Interval: time.Second / maxDiscardsPerSecond, Burst: messageBurst},
	}
}

// allow waits until the rate limit permits the next message, and reports whether to answer
// this frame.
func (l *senderLimiter) allow(ctx context.Context, frame []byte) bool {
	if l.perSenderLimiter.Allow(senderKey(frame), time.Now()) {
		return l.totalLimiter.Wait(ctx)
	}
	l.discardLimiter.Wait(ctx)
	return false
}

// delayedCount returns how many messages had to wait or were refused.
func (l *senderLimiter) delayedCount() uint64 {
	return l.totalLimiter.Delayed() + l.perSenderLimiter.Refused()
}

// senderKey returns a frame's source MAC, encoded as an IP address because limit.SenderLimiter
// uses those as keys.
func senderKey(frame []byte) netip.Addr {
	var a [16]byte
	if len(frame) >= 12 {
		copy(a[:], frame[6:12])
	}
	return netip.AddrFrom16(a)
}
