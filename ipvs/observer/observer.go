package observer

import (
	"bytes"
	"crypto/rand"
	_ "embed"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"sync"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/memlimit"
)

//go:embed observer.bpf.o
var bpfObjectFile []byte

// An Observer holds the BPF programs that watch the IPVS connections of one network namespace.
// They keep ip_vs loaded, and cost packets nothing until Listen. Its methods are safe for
// concurrent use.
type Observer struct {
	bpf      *ebpf.Collection
	kernelHZ uint64
	// netnsSocket is a socket that keeps the network namespace alive, because the BPF program
	// "list" has a pointer to it.
	netnsSocket *os.File

	// mu is held while a chunk of the table is listed.
	mu           sync.Mutex
	dumpRing     *ring
	moduleAnchor link.Link
}

// Open loads the programs for the caller's network namespace. It needs ip_vs loaded,
// CAP_SYS_ADMIN to open that module's BTF, and before Linux 7.1 CAP_SYSLOG to find its table.
// If this kernel or process cannot run the programs, the error is ErrUnavailable with the reason.
//
// Open also works while ftrace is off. The caller must then keep ip_vs loaded until Listen
// succeeds, as a sync thread does.
func Open() (*Observer, error) {
	spec, err := ebpf.LoadCollectionSpecFromReader(bytes.NewReader(bpfObjectFile))
	if err != nil {
		return nil, err
	}
	sizeRings(spec, memlimit.Bytes())
	return open(spec)
}

func open(spec *ebpf.CollectionSpec) (*Observer, error) {
	cache := btf.NewCache()
	types, err := checkKernel(cache, spec)
	if err != nil {
		return nil, err
	}
	socket, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open a socket in the network namespace: %w", err)
	}
	o := &Observer{netnsSocket: os.NewFile(uintptr(socket), "namespace")}
	if err := o.load(spec, cache, types); err != nil {
		return nil, errors.Join(err, o.unload())
	}
	return o, nil
}

// load loads the programs, and prepares Dump.
func (o *Observer) load(spec *ebpf.CollectionSpec, cache *btf.Cache, types kernelTypes) (err error) {
	if err := o.setConstants(spec, types.hasResizableTable()); err != nil {
		return err
	}
	// By default the loader would read the types of every module.
	options := ebpf.CollectionOptions{Cache: cache}
	options.Programs.ExtraRelocationTargets = []*btf.Spec{types.ipvs}
	options.Programs.KernelTypes = types.vmlinux
	if o.bpf, err = ebpf.NewCollectionWithOptions(spec, options); err != nil {
		return explainLoadError(err)
	}
	if err = o.keepIPVSLoaded(); err == nil || errors.Is(err, ErrStopped) {
		err = o.locateConnTable()
	}
	if err == nil {
		o.dumpRing, err = openRing(o.bpf.Maps["listed"])
	}
	return err
}

// keepIPVSLoaded attaches the BPF program "anchor" to a function of ip_vs, which keeps that
// module from being unloaded until Close.
func (o *Observer) keepIPVSLoaded() (err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.moduleAnchor == nil {
		o.moduleAnchor, err = o.attach("anchor")
	}
	return err
}

func (o *Observer) attach(program string) (link.Link, error) {
	if err := CheckFtrace(); err != nil {
		return nil, err
	}
	l, err := link.AttachTracing(link.TracingOptions{Program: o.bpf.Programs[program]})
	if err != nil {
		return nil, explainAttachError(program, err)
	}
	return l, nil
}

// setConstants sets the constants that record.h declares for the BPF programs: the network
// namespace, the kind of table, the tick rate and a random key for cookies.
func (o *Observer) setConstants(spec *ebpf.CollectionSpec, resizable bool) error {
	// A namespace's cookie is never reused.
	netns, err := unix.GetsockoptUint64(int(o.netnsSocket.Fd()), unix.SOL_SOCKET, unix.SO_NETNS_COOKIE)
	if err != nil {
		return unavailableErrorf("cannot identify the network namespace: %w; use Linux 6.1 or newer", err)
	}
	if o.kernelHZ, err = kernelHZ(); err != nil {
		return fmt.Errorf("the kernel's tick rate: %w", err)
	}
	var key [8]byte
	rand.Read(key[:])
	return errors.Join(
		spec.Variables["netns"].Set(netns),
		spec.Variables["resizable"].Set(resizable),
		spec.Variables["hz"].Set(o.kernelHZ),
		spec.Variables["cookie_key"].Set(binary.NativeEndian.Uint64(key[:])|1),
	)
}

// Close unloads the programs. Close the Listener first.
func (o *Observer) Close() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	return errors.Join(o.dumpRing.close(), o.unload())
}

func (o *Observer) unload() (err error) {
	if o.moduleAnchor != nil {
		err = o.moduleAnchor.Close()
	}
	if o.bpf != nil {
		o.bpf.Close()
	}
	return errors.Join(err, o.netnsSocket.Close())
}
