package queue

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/florianl/go-nfqueue/v2"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"saru/partition/nft"
)

// BenchmarkReaders compares our reader with one that uses go-nfqueue, with the same table and
// the same decider. An operation is one accepted datagram, from the client's system call to
// the service's.
func BenchmarkReaders(b *testing.B) {
	for _, burst := range []int{1, batchSize} {
		for _, reader := range []struct {
			name string
			run  func(context.Context, *Filter) (wait func() error, err error)
		}{{"ours", runOurReaders}, {"go-nfqueue", runLibraryReaders}} {
			b.Run(fmt.Sprintf("burst=%d/reader=%s", burst, reader.name), func(b *testing.B) {
				inNamespace(b, func() error {
					if err := nft.ProbeQueues(); err != nil {
						return err
					}
					f, err := Open(testConfig(10 * time.Minute))
					if err != nil {
						return err
					}
					defer f.Close()
					ctx, stop := context.WithCancel(b.Context())
					wait, err := reader.run(ctx, f)
					if err == nil {
						err = measureBursts(b, &testDirector{Filter: f}, burst)
					}
					stop()
					return errors.Join(err, wait())
				})
			})
		}
	}
}

// measureBursts sends b.N datagrams, and waits for each burst to arrive.
func measureBursts(b *testing.B, w *testDirector, burstSize int) error {
	if err := w.openSockets(); err != nil {
		return err
	}
	defer unix.Close(w.wire)
	defer unix.Close(w.socket)
	err := errors.Join(w.openAllBuckets(), unix.SetNonblock(w.socket, false),
		unix.SetsockoptTimeval(w.socket, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Sec: 10}))
	frame, to, buf := udpFrame(40001), &unix.SockaddrLinklayer{Ifindex: w.ifindex}, make([]byte, 16)
	b.ReportAllocs()
	b.ResetTimer()
	defer b.StopTimer()
	for left := b.N; left > 0 && err == nil; left -= burstSize {
		n := min(left, burstSize)
		for i := 0; i < n && err == nil; i++ {
			err = unix.Sendto(w.wire, frame, 0, to)
		}
		for n > 0 && err == nil {
			if _, err = unix.Read(w.socket, buf); errors.Is(err, unix.EINTR) {
				err = nil
			} else {
				n--
			}
		}
	}
	return err
}

func runOurReaders(ctx context.Context, f *Filter) (wait func() error, err error) {
	done := make(chan error, 1)
	go func() { done <- f.Run(ctx) }()
	<-f.Ready()
	return func() error { return <-done }, nil
}

// runLibraryReaders replaces each of f's readers with one of go-nfqueue.
func runLibraryReaders(ctx context.Context, f *Filter) (wait func() error, err error) {
	var conns []*nfqueue.Nfqueue
	wait = func() (err error) {
		for _, c := range conns {
			err = errors.Join(err, c.Close())
		}
		return err
	}
	for _, r := range f.readers {
		if err := r.close(); err != nil {
			return wait, err
		}
		c, err := nfqueue.Open(&nfqueue.Config{
			NfQueue: r.queueNumber, MaxQueueLen: maxQueueLen, Flags: nfqueue.NfQaCfgFlagGSO,
			Copymode: nfqueue.NfQnlCopyPacket, MaxPacketLen: packetCopyLen,
		})
		if err != nil {
			return wait, err
		}
		conns = append(conns, c)
		var q queuedPacket
		decidePacket := func(a nfqueue.Attribute) int {
			q = queuedPacket{id: *a.PacketID, copiedBytes: *a.Payload, totalLen: len(*a.Payload)}
			if a.CapLen != nil {
				q.totalLen = int(*a.CapLen)
			}
			r.decider.lock(time.Now())
			defer r.decider.unlock()
			verdict := nfqueue.NfDrop
			if r.decider.shouldAccept(&q) {
				verdict = nfqueue.NfAccept
			}
			if c.SetVerdict(q.id, verdict) != nil {
				return 1 // The measurement then fails by its timeout.
			}
			return 0
		}
		err = errors.Join(c.Con.SetReadBuffer(socketBufferSize), c.SetOption(netlink.NoENOBUFS, true),
			c.RegisterWithErrorFunc(ctx, decidePacket, func(error) int { return 1 }))
		if err != nil {
			return wait, err
		}
	}
	return wait, nil
}
