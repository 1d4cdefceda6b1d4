package forward

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"runtime"
	"slices"
	"sync"
	"unsafe"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/capability"
	"saru/internal/kernel/nl"
	"saru/internal/kernel/rawsys"
)

// A Fence is a tc program that marks frames for a share's virtual addresses as
// PACKET_OTHERHOST, on one interface. The IP layer then drops them unless the share's Filter
// admits them.
type Fence struct {
	// netlinkHandle is nil once the Fence is closed.
	netlinkHandle *netlink.Handle
	tcFilter      *nl.IngressFilter
	device        string
	// assemble returns the program for some addresses.
	assemble func(vips []netip.Prefix) []byte

	// mu guards vips and tcFilter. Even a query of tcFilter rewrites the handle by which it
	// replaces its program.
	mu   sync.Mutex
	vips []netip.Prefix
}

// fenceTCFilter is the tc filter that holds a Fence. It has a late priority, so that other
// programs' filters run first.
var fenceTCFilter = nl.IngressFilterKind{Name: "fence", Priority: 0x5a00}

// OpenFence attaches the program. It replaces one that a crash left.
func OpenFence(device string, share int, vips []netip.Prefix) (*Fence, error) {
	return openFence(device, share, vips, assembleFence)
}

func openFence(device string, share int, vips []netip.Prefix, assemble func([]netip.Prefix) []byte) (*Fence, error) {
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("forward: open a netlink socket: %w", err)
	}
	link, err := h.LinkByName(device)
	if err != nil {
		h.Close()
		return nil, fmt.Errorf("forward: interface %q: %w", device, err)
	}
	f := &Fence{netlinkHandle: h, tcFilter: fenceTCFilter.FilterOn(h, link, share), device: device, assemble: assemble, vips: vips}
	if err := f.Restore(); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func (f *Fence) String() string { return "the fence on " + f.device }

// Restore attaches the program, or replaces it.
func (f *Fence) Restore() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.attachLocked(f.vips)
}

// SetVIPs replaces the program by one for other addresses, in one step. After an error the old
// addresses stay.
func (f *Fence) SetVIPs(vips []netip.Prefix) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if slices.Equal(vips, f.vips) {
		return nil
	}
	return f.attachLocked(vips)
}

func (f *Fence) attachLocked(vips []netip.Prefix) error {
	code := f.assemble(vips)
	var fd int
	// With many addresses the verifier takes a good part of a lease.
	err := rawsys.RunWithoutRealTime(func() error {
		// Root gets the same rules of the verifier as saru.service.
		return capability.RunWithoutPerfmon(func() (err error) {
			fd, err = loadProgram(code)
			return err
		})
	})
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	if err := f.tcFilter.Attach(fd); err != nil {
		return fmt.Errorf("forward: %w", err)
	}
	f.vips = vips
	return nil
}

// Intact reports whether the program is in place.
func (f *Fence) Intact() (bool, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	id, err := f.tcFilter.AttachedProgramID()
	return id != 0, err
}

// Close removes the program, and the hook if nobody else uses it. It may be
// called twice.
func (f *Fence) Close() error {
	if f.netlinkHandle == nil {
		return nil
	}
	defer func() { f.netlinkHandle.Close(); f.netlinkHandle = nil }()
	return f.tcFilter.Detach()
}

// Tidy removes the unneeded Fences that a crash left on any interface, and describes
// them. needed reports whether a share needs its Fence on an interface. Call Tidy when
// all Fences are open.
func Tidy(needed func(device string, share int) bool) (removed []string, err error) {
	return fenceTCFilter.RemoveUnneeded(needed)
}

// loadProgram loads a program into the kernel (bpf(2), BPF_PROG_LOAD). If that fails, it tries
// again to get the verifier's log.
func loadProgram(code []byte) (fd int, err error) {
	// A jump's distance has 16 bits.
	if len(code)/insnSize > math.MaxInt16 {
		return -1, errors.New("forward: too many virtual IPs for one fence")
	}
	fd, errno := loadProgramWithLog(code, nil)
	if errno == 0 {
		return fd, nil
	}
	log := make([]byte, 1<<16)
	if fd, again := loadProgramWithLog(code, log); again == 0 {
		return fd, nil
	}
	return -1, fmt.Errorf("forward: load the fence into the kernel: %w%s", errno, verifierLogTail(log))
}

func loadProgramWithLog(code, log []byte) (fd int, errno unix.Errno) {
	license := []byte("Apache-2.0\x00")
	attr := struct {
		kind, insns   uint32
		code, license uint64
		logLevel      uint32
		logSize       uint32
		log           uint64
		version       uint32
		flags         uint32
		name          [16]byte
	}{
		kind: unix.BPF_PROG_TYPE_SCHED_CLS, insns: uint32(len(code) / insnSize),
		code: uint64(uintptr(unsafe.Pointer(&code[0]))), license: uint64(uintptr(unsafe.Pointer(&license[0]))),
	}
	copy(attr.name[:], "saru_fence")
	if len(log) > 0 {
		attr.logLevel = 1
		attr.logSize = uint32(len(log))
		attr.log = uint64(uintptr(unsafe.Pointer(&log[0])))
	}
	r, _, errno := unix.Syscall(unix.SYS_BPF, unix.BPF_PROG_LOAD, uintptr(unsafe.Pointer(&attr)), unsafe.Sizeof(attr))
	runtime.KeepAlive(code)
	runtime.KeepAlive(license)
	runtime.KeepAlive(log)
	return int(r), errno
}

// verifierLogTail returns the end of the verifier's log, as a suffix for an error.
func verifierLogTail(log []byte) string {
	log, _, _ = bytes.Cut(log, []byte{0})
	if len(log) == 0 {
		return ""
	}
	return ": " + string(log[max(0, len(log)-300):])
}
