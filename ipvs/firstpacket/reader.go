package firstpacket

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"sync/atomic"

	"github.com/florianl/go-nfqueue/v2"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// These results of a callback control whether go-nfqueue goes on reading.
const (
	keepReading = 0
	stopReading = 1
)

// A queueReader receives the queue's packets through go-nfqueue.
//
// The library unbinds the queue when its context ends, and the kernel then drops all
// held packets. So that context lasts until close, and the caller can still accept its
// packets after Gate.Run has returned.
type queueReader struct {
	conn    *nfqueue.Nfqueue
	cancel  context.CancelFunc
	closing <-chan struct{}

	packets chan Packet
	// readErrors receives the error that ended the reading.
	readErrors chan error
	// droppedPackets counts the verdicts for packets that the kernel had already dropped.
	droppedPackets atomic.Uint64
}

// openQueueReader binds the queue in the calling thread's network namespace. No packet may
// be queued meanwhile: the library configures the queue in several requests, and would
// take a packet for the answer to one of them.
func openQueueReader() (*queueReader, error) {
	conn, err := nfqueue.Open(&nfqueue.Config{
		NfQueue: queueNumber, MaxQueueLen: MaxHeld, Flags: nfqueue.NfQaCfgFlagFailOpen,
		Copymode: nfqueue.NfQnlCopyPacket, MaxPacketLen: copiedBytesPerPacket,
	})
	if err != nil {
		return nil, fmt.Errorf("defer: open a netlink socket: %w", err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	r := &queueReader{conn: conn, cancel: cancel, closing: ctx.Done(), packets: make(chan Packet), readErrors: make(chan error, 1)}
	// Packets that overflow the socket pass (fail-open), so ENOBUFS would report no loss.
	if err := errors.Join(conn.Con.SetReadBuffer(socketBufferSize), conn.SetOption(netlink.NoENOBUFS, true)); err != nil {
		return nil, errors.Join(fmt.Errorf("defer: %w", err), r.close())
	}
	if err := conn.RegisterWithErrorFunc(ctx, r.handlePacket, r.handleError); err != nil {
		err = fmt.Errorf("defer: queue %d: %w (does the kernel have nfnetlink_queue, and is the number free?)", queueNumber, err)
		return nil, errors.Join(err, r.close())
	}
	return r, nil
}

// handlePacket sends a queued TCP segment to r.packets, and accepts any other packet at once.
func (r *queueReader) handlePacket(a nfqueue.Attribute) int {
	if a.PacketID == nil {
		return keepReading
	}
	p, ok := Packet{ID: *a.PacketID}, false
	if a.Payload != nil {
		p.Client, p.Target, ok = parseEndpoints(*a.Payload)
	}
	if ok {
		select {
		case r.packets <- p:
			return keepReading
		case <-r.closing:
		}
	}
	_ = r.accept(p.ID) // If this fails, the client retransmits.
	return keepReading
}

// handleError gets both the socket's errors and the kernel's refusals of verdicts.
// Package netlink reports only a refusal as a bare errno.
func (r *queueReader) handleError(err error) int {
	if op, ok := errors.AsType[*netlink.OpError](err); ok {
		if errno, refused := op.Err.(unix.Errno); refused {
			if errno == unix.ENOENT {
				r.droppedPackets.Add(1)
			}
			return keepReading
		}
	}
	r.readErrors <- err
	return stopReading
}

func (r *queueReader) accept(id uint32) error {
	if err := r.conn.SetVerdict(id, nfqueue.NfAccept); err != nil {
		return fmt.Errorf("defer: verdict: %w", err)
	}
	return nil
}

// close releases the queue. The library's Close waits for a goroutine that ends only
// with the context.
func (r *queueReader) close() error {
	r.cancel()
	return r.conn.Close()
}

// parseEndpoints reads both ends of a TCP segment from its IP header on.
func parseEndpoints(b []byte) (from, to netip.AddrPort, ok bool) {
	var src, dst netip.Addr
	switch {
	case len(b) >= 20 && b[0]>>4 == 4 && b[9] == unix.IPPROTO_TCP:
		src, dst = netip.AddrFrom4([4]byte(b[12:16])), netip.AddrFrom4([4]byte(b[16:20]))
		b = b[min(int(b[0]&15)*4, len(b)):]
	case len(b) >= 40 && b[0]>>4 == 6 && b[6] == unix.IPPROTO_TCP:
		src, dst = netip.AddrFrom16([16]byte(b[8:24])), netip.AddrFrom16([16]byte(b[24:40]))
		b = b[40:]
	}
	if !src.IsValid() || len(b) < 4 {
		return from, to, false
	}
	return netip.AddrPortFrom(src, binary.BigEndian.Uint16(b)), netip.AddrPortFrom(dst, binary.BigEndian.Uint16(b[2:])), true
}
