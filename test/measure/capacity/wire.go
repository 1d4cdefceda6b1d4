package capacity

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strconv"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	// vnetHeaderSize is that of struct virtio_net_hdr, which precedes each frame. The switch
	// passes it on, so that checksums are offloaded as to a network card.
	vnetHeaderSize = 10
	// wireTick is the shortest pause of the switch, like a card's moderation of interrupts.
	wireTick = 100 * time.Microsecond
	// wirePriority is a real-time priority above saru's.
	wirePriority = 10
)

// A port is a node's tap device.
type port struct {
	fd  int
	mac mac
	// packets and traffic are the node's time for the clients' frames, and for all others.
	packets, traffic time.Duration
}

// A wire is a switch between taps. Its first port is the measured director's, and its last the
// real servers'.
type wire struct {
	ports []*port
	epoch time.Time
	// callTime is what the clock and the system call add to each write. It is no node's time.
	callTime time.Duration
	// interrupt is an eventfd that ends the wait of runInBackground.
	interrupt int
	stop      chan struct{}
	ended     chan struct{}

	// mu is held while frames are moved. It guards the ports and the rest.
	mu      sync.Mutex
	polls   []unix.PollFd
	in, out [2048]byte
	// load is told of the clients' packets that reach a real server. It may be nil.
	load *generator
	err  error
}

// openTap makes a tap device in the calling thread's namespace.
func openTap(name string) (int, error) {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return 0, fmt.Errorf("/dev/net/tun: %w", err)
	}
	request, err := unix.NewIfreq(name)
	if err == nil {
		request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI | unix.IFF_VNET_HDR)
		err = errors.Join(unix.IoctlIfreq(fd, unix.TUNSETIFF, request), unix.IoctlSetInt(fd, unix.TUNSETOFFLOAD, unix.TUN_F_CSUM))
	}
	if err != nil {
		return 0, errors.Join(fmt.Errorf("tap %s: %w", name, err), unix.Close(fd))
	}
	return fd, nil
}

// startWire moves frames between the ports until close.
func startWire(ports []*port) (*wire, error) {
	interrupt, err := unix.Eventfd(0, unix.EFD_NONBLOCK|unix.EFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("eventfd: %w", err)
	}
	w := &wire{ports: ports, interrupt: interrupt, epoch: time.Now(), stop: make(chan struct{}), ended: make(chan struct{})}
	for _, p := range ports {
		w.polls = append(w.polls, unix.PollFd{Fd: int32(p.fd), Events: unix.POLLIN})
	}
	// The tap refuses a frame that is shorter than its header before it does anything else.
	w.callTime = time.Hour
	for range 20 {
		took, _ := w.timeWrite(ports[0], w.out[:1])
		w.callTime = min(w.callTime, took)
	}
	go w.runInBackground(append([]unix.PollFd{{Fd: int32(interrupt), Events: unix.POLLIN}}, w.polls...))
	return w, nil
}

// lock takes mu, and makes runInBackground stop waiting for frames. Otherwise each forwarded packet
// could wake it, which adds a tenth to the director's time.
func (w *wire) lock() {
	w.mu.Lock()
	// The counter cannot overflow.
	_, _ = unix.Write(w.interrupt, binary.NativeEndian.AppendUint64(nil, 1))
}

// runInBackground moves frames whenever no measurement holds mu.
func (w *wire) runInBackground(polls []unix.PollFd) {
	defer close(w.ended)
	for {
		// After an interruption the ports are simply read once more.
		_, _ = unix.Poll(polls, 1000)
		w.mu.Lock()
		// This fails if nothing has interrupted the wait.
		_, _ = unix.Read(w.interrupt, make([]byte, 8))
		w.moveFrames()
		w.mu.Unlock()
		select {
		case <-w.stop:
			return
		default:
		}
	}
}

func (w *wire) close() error {
	close(w.stop)
	<-w.ended
	return unix.Close(w.interrupt)
}

func (w *wire) now() time.Duration { return time.Since(w.epoch) }

// runUntil moves frames until the wire's clock shows end. sendDue, unless nil, sends the
// clients' packets, and returns when it has more. The caller holds mu.
func (w *wire) runUntil(end time.Duration, sendDue func() time.Duration) {
	for w.now() < end {
		wakeAt := end
		if sendDue != nil {
			wakeAt = min(end, sendDue())
		}
		w.moveFrames()
		// A switch that waits for frames makes their sender pay for waking it. So it only
		// waits if there is little to do, and then lets the sender finish its burst.
		if pause := wakeAt - w.now(); pause <= 4*wireTick {
			w.poll(nil, max(pause, wireTick))
		} else if w.poll(w.polls, pause) {
			w.poll(nil, wireTick)
		}
	}
}

// poll reports whether a port has frames, and waits for at most timeout. Its system call is
// raw, as are the reads and writes, so that Go's scheduler wakes no other thread.
func (w *wire) poll(polls []unix.PollFd, timeout time.Duration) bool {
	t := unix.NsecToTimespec(int64(timeout))
	n, _, errno := unix.RawSyscall6(unix.SYS_PPOLL, uintptr(unsafe.Pointer(unsafe.SliceData(polls))), uintptr(len(polls)), uintptr(unsafe.Pointer(&t)), 0, 0, 0)
	return errno == 0 && n > 0
}

// moveFrames passes on all frames that the nodes have sent.
func (w *wire) moveFrames() {
	if !w.poll(w.polls, 0) {
		return
	}
	for i, p := range w.ports {
		if w.polls[i].Revents == 0 {
			continue
		}
		for b := w.read(p); b != nil; b = w.read(p) {
			w.moveFrame(p, b)
		}
	}
}

// read returns the next frame that a node has sent, or nil.
func (w *wire) read(p *port) []byte {
	n, _, errno := unix.RawSyscall(unix.SYS_READ, uintptr(p.fd), uintptr(unsafe.Pointer(&w.in)), uintptr(len(w.in)))
	if errno != 0 {
		return nil
	}
	return w.in[:n]
}

// moveFrame passes on a frame, and reports whether it was a client's.
func (w *wire) moveFrame(from *port, b []byte) (isClients bool) {
	frame := b[vnetHeaderSize:]
	to := mac(frame)
	if conn, index, ok := identifyFrame(frame); ok {
		if w.load != nil && to == w.serverPort().mac {
			w.load.noteForwarded(conn, index)
		} else if w.load != nil {
			w.load.handedOn++
		}
		return true
	}
	for _, p := range w.ports {
		if p.mac == to {
			p.traffic += w.deliver(p, b)
			return false
		}
	}
	for _, p := range w.ports {
		if p != from {
			p.traffic += w.deliver(p, b)
		}
	}
	return false
}

func (w *wire) serverPort() *port { return w.ports[len(w.ports)-1] }

// sendPacket delivers a client's packet to the first port.
func (w *wire) sendPacket(to mac, client netip.AddrPort, index int, s segment) {
	n := writeFrame(w.out[vnetHeaderSize:], to, w.serverPort().mac, client, index, s)
	w.ports[0].packets += w.deliver(w.ports[0], w.out[:vnetHeaderSize+n])
}

// takeForwarded passes on the first port's frames, up to a client's packet. If such packets queued
// up in the tap, the kernel would need new memory for the next ones, and so a packet's time would
// depend on the rate.
func (w *wire) takeForwarded() {
	for {
		if b := w.read(w.ports[0]); b == nil || w.moveFrame(w.ports[0], b) {
			return
		}
	}
}

// deliver gives a frame to a node, and returns how long its kernel took.
func (w *wire) deliver(p *port, b []byte) time.Duration {
	took, errno := w.timeWrite(p, b)
	if errno != 0 && w.err == nil {
		w.err = fmt.Errorf("write to a tap: %w", errno)
	}
	return took - w.callTime
}

func (w *wire) timeWrite(p *port, b []byte) (time.Duration, unix.Errno) {
	start := w.now()
	_, _, errno := unix.RawSyscall(unix.SYS_WRITE, uintptr(p.fd), uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)))
	return w.now() - start, errno
}

// raisePriority makes this process's threads real-time. Its children are ordinary, and so are
// later threads, until the next call.
func raisePriority() error {
	threads, err := os.ReadDir("/proc/self/task")
	if err != nil {
		return err
	}
	attr := unix.SchedAttr{Size: unix.SizeofSchedAttr, Policy: unix.SCHED_FIFO, Priority: wirePriority, Flags: unix.SCHED_FLAG_RESET_ON_FORK}
	for _, thread := range threads {
		// Every name there is a number.
		id, _ := strconv.Atoi(thread.Name())
		if err := unix.SchedSetAttr(id, &attr, 0); err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("real-time priority: %w", err)
		}
	}
	return nil
}
