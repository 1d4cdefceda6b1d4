package firstpacket

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/listing"
)

const (
	// queue is our nfnetlink_queue number. saru's are below 22272.
	queue = 23081
	// Waiting is how many packets may be held. Further packets pass.
	Waiting = 4096
	// copied is how many bytes of each packet are read: enough for the headers.
	copied = 128

	socketBuffer = 8 << 20
)

// A Packet is a held packet.
type Packet struct {
	ID     uint32 // for Accept
	Client netip.AddrPort
	Target netip.AddrPort // where it goes
}

// A Gate holds packets. It is a task.
type Gate struct {
	arrived func(Packet)
	file    *os.File
	raw     syscall.RawConn
	dropped atomic.Uint64

	mu        sync.Mutex
	installed listing.Chain
	targets   map[netip.AddrPort]struct{}
}

// Open creates the table and binds the queue. Run calls arrived with each packet, on
// one goroutine. The caller must accept every packet in the end.
func Open(arrived func(Packet)) (*Gate, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_NETFILTER)
	if err != nil {
		return nil, fmt.Errorf("defer: open a netlink socket: %w", err)
	}
	g := &Gate{arrived: arrived, file: os.NewFile(uintptr(fd), "nfqueue"), targets: map[netip.AddrPort]struct{}{}}
	if g.raw, err = g.file.SyscallConn(); err == nil {
		err = g.open(fd)
	}
	if err != nil {
		return nil, errors.Join(err, g.file.Close())
	}
	return g, nil
}

func (g *Gate) open(fd int) error {
	err := errors.Join(
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, socketBuffer),
		unix.SetsockoptInt(fd, unix.SOL_NETLINK, unix.NETLINK_NO_ENOBUFS, 1),
		unix.Bind(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}),
	)
	if err != nil {
		return fmt.Errorf("defer: %w", err)
	}
	// The kernel answers before the write returns.
	if _, err := g.file.Write(bindMessage(queue, Waiting, copied)); err != nil {
		return fmt.Errorf("defer: queue %d: %w", queue, err)
	}
	b := make([]byte, 4096)
	n, err := g.file.Read(b)
	if err != nil {
		return fmt.Errorf("defer: queue %d: %w", queue, err)
	}
	_, _, answer, errno, _, err := next(b[:n])
	switch {
	case err != nil:
		return err
	case answer && errno != 0:
		return fmt.Errorf("defer: queue %d: %w (does the kernel have nfnetlink_queue, and is the number free?)", queue, errno)
	}
	return g.install()
}

func (g *Gate) install() (err error) {
	if err = install(queue); err == nil {
		g.installed, err = listing.ReadChain(table(), chainName)
	}
	return err
}

// Run delivers packets until ctx ends.
func (g *Gate) Run(ctx context.Context) error {
	stop := context.AfterFunc(ctx, func() { _ = g.file.SetReadDeadline(time.Unix(1, 0)) })
	defer stop()
	b := make([]byte, 64<<10)
	for {
		n, err := g.file.Read(b)
		switch {
		case errors.Is(err, os.ErrDeadlineExceeded) && ctx.Err() != nil:
			return nil
		case err != nil:
			return fmt.Errorf("defer: read the queue: %w", err)
		}
		for rest := b[:n]; len(rest) > 0; {
			p, ok, answer, errno, more, err := next(rest)
			if err != nil {
				return err
			}
			rest = more
			switch {
			case answer && errno == unix.ENOENT: // to the verdict for a packet that is gone
				g.dropped.Add(1)
			case answer:
			case ok:
				g.arrived(p)
			default:
				_ = g.Accept(p.ID)
			}
		}
	}
}

// Accept lets a packet go. It is safe for concurrent use.
func (g *Gate) Accept(id uint32) error {
	if _, err := g.file.Write(verdictMessage(queue, id)); err != nil {
		return fmt.Errorf("defer: verdict: %w", err)
	}
	return nil
}

// Dropped counts packets that the kernel dropped while they were held. It empties all
// queues of a network namespace when any netfilter hook is removed, as by a firewall's
// reload (net/netfilter/nfnetlink_queue.c, nfqnl_nf_hook_drop).
func (g *Gate) Dropped() uint64 { return g.dropped.Load() }

// SetTargets sets the destinations whose packets are held.
func (g *Gate) SetTargets(targets map[netip.AddrPort]struct{}) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	var add, gone []netip.AddrPort
	for t := range targets {
		if _, had := g.targets[t]; !had {
			add = append(add, t)
		}
	}
	for t := range g.targets {
		if _, has := targets[t]; !has {
			gone = append(gone, t)
		}
	}
	if len(add)+len(gone) == 0 {
		return nil
	}
	if err := change(add, gone); err != nil {
		return err
	}
	g.targets = targets
	return nil
}

// Restore recreates the table if another program removed or changed it, and reports
// whether it did. No packets were held meanwhile.
func (g *Gate) Restore() (bool, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	n, err := holds(g.installed)
	if err != nil || n == len(g.targets) {
		return false, err
	}
	if err := g.install(); err != nil {
		return false, err
	}
	return true, change(slices.Collect(maps.Keys(g.targets)), nil)
}

// Clean removes the table of a Gate that was not closed.
func Clean() error { return remove() }

// Close removes the table and releases the queue. Run must have returned.
func (g *Gate) Close() error { return errors.Join(remove(), g.file.Close()) }
