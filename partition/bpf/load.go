package bpf

import (
	"bytes"
	_ "embed"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/features"
	"golang.org/x/sys/cpu"
	"golang.org/x/sys/unix"

	"saru/internal/base/limit"
	"saru/internal/kernel/capability"
	"saru/internal/kernel/fastpath"
	"saru/internal/kernel/rawsys"
	"saru/partition"
	"saru/partition/nft"
)

//go:embed filter.bpf.o
var objectFile []byte

// These are the names of the programs in the object.
const (
	admitProgram   = "saru_admit"
	xdpDropProgram = "saru_refuse"
	// These forms of admitProgram suit a plan that needs no maps, and a change between two plans.
	plainAdmitProgram    = "saru_admit_plain"
	changingAdmitProgram = "saru_admit_changing"
	// A name with this suffix is that of the same program with the fast path.
	fastPathSuffix = "_fast"
)

// objectSpec returns the parsed object. Copy it before changing it.
var objectSpec = sync.OnceValues(func() (*ebpf.CollectionSpec, error) {
	if cpu.IsBigEndian {
		return nil, errors.New("bpf: the program is compiled for little-endian machines")
	}
	return ebpf.LoadCollectionSpecFromReader(bytes.NewReader(objectFile))
})

// loadPrograms loads the programs for the plans of c into the kernel. They use the maps of s,
// and read the stage of the change from sharedMemory.stages[slot].
func loadPrograms(s *persistentMaps, c *partition.Change, slot uint8, l cLAN, o Options) (*ebpf.Collection, error) {
	plan := planConstants(c, slot)
	l.IsLast = o.SkipsLaterPrograms
	spec := selectPrograms(s.spec, chooseAdmitForm(&plan, &l), o)
	sharedMaps := maps.Clone(s.byName)
	for _, name := range fastpath.MapNames {
		if o.FastPath != nil {
			sharedMaps[name] = o.FastPath.Map(name)
		} else {
			delete(spec.Maps, name)
		}
	}
	if err := errors.Join(spec.Variables["plan"].Set(plan), spec.Variables["lan"].Set(l)); err != nil {
		return nil, fmt.Errorf("bpf: set the constants: %w", err)
	}
	for name, content := range planMaps(c) {
		m := spec.Maps[name]
		m.MaxEntries = uint32(max(len(content), 1))
		for key, value := range content {
			m.Contents = append(m.Contents, ebpf.MapKV{Key: key, Value: value})
		}
	}
	var programs *ebpf.Collection
	load := func() error {
		// The verifier can take longer than a lease, and heartbeats must go on meanwhile.
		return rawsys.RunWithoutRealTime(func() (err error) {
			programs, err = ebpf.NewCollectionWithOptions(spec, ebpf.CollectionOptions{MapReplacements: sharedMaps})
			return err
		})
	}
	var err error
	if o.WithoutPerfmon {
		err = capability.RunWithoutPerfmon(load)
	} else {
		err = load()
	}
	if err != nil {
		return nil, programError{fmt.Errorf("bpf: %w", err)}
	}
	return programs, nil
}

// chooseAdmitForm returns the form of admitProgram that has the best shortcut for usual packets. The
// form for a change has none: that halves the verifier's time, for which a new service waits.
func chooseAdmitForm(p *cPlan, l *cLAN) string {
	switch {
	case p.PlansDiffer:
		return changingAdmitProgram
	case p.HasMoreVIPs, p.HasExactPortServices, p.HasAnyPortServices, p.HasNetworkServices, l.InsideIfindex != 0:
		return admitProgram
	}
	return plainAdmitProgram
}

// selectPrograms returns a copy of the object with one form of each program that o needs.
func selectPrograms(object *ebpf.CollectionSpec, admitForm string, o Options) *ebpf.CollectionSpec {
	part := *object
	part.Programs = map[string]*ebpf.ProgramSpec{admitProgram: findProgram(object, admitForm, o.FastPath != nil)}
	if o.XDP {
		part.Programs[xdpDropProgram] = findProgram(object, xdpDropProgram, o.hasFastPathInXDP())
	}
	spec := part.Copy()
	// Other code knows a program by one name, whichever form it has.
	for name, program := range spec.Programs {
		program.Name = name
	}
	return spec
}

func findProgram(spec *ebpf.CollectionSpec, name string, withFastPath bool) *ebpf.ProgramSpec {
	if withFastPath {
		name += fastPathSuffix
	}
	return spec.Programs[name]
}

// ErrNeedsPerfmon reports that the verifier refused the program under the stricter rules for a
// loader without CAP_PERFMON.
var ErrNeedsPerfmon = errors.New("bpf: the kernel refuses the program without CAP_PERFMON")

// Probe checks that this process can load the program. It attaches nothing. The error wraps
// unix.EPERM and names the missing capability, or wraps nft.ErrNotSupported. Any other error
// is inconclusive. A Filter also needs the features that nft.Probe checks.
func Probe(o Options) error {
	if err := capability.RequireBPF(); err != nil {
		return fmt.Errorf("bpf: %w", err)
	}
	err := tryLoadingPrograms(o)
	// The verifier needs the kernel's types to pass the context to a global function
	// (kernel/bpf/btf.c, btf_get_prog_ctx_type).
	if refusal := new(ebpf.VerifierError); errors.As(err, &refusal) && slices.Contains(refusal.Log, "btf_vmlinux is malformed") {
		err = errors.New("bpf: this kernel has no BTF")
	}
	if version, unknown := features.LinuxVersionCode(); unknown == nil {
		err = explainOldKernel(err, version)
	}
	if refusal := new(ebpf.VerifierError); errors.As(err, &refusal) && (o.WithoutPerfmon || !capability.HasPerfmon()) {
		err = fmt.Errorf("%w (%v)", ErrNeedsPerfmon, refusal)
	}
	if err != nil && !limit.IsResourceExhausted(err) {
		return fmt.Errorf("%w: %w", err, nft.ErrNotSupported)
	}
	return err
}

// explainOldKernel replaces an error that is only due to the kernel's age. Before Linux 5.11
// maps count against RLIMIT_MEMLOCK. The library then advises to raise that limit, after which
// the verifier would still reject the program. version is a LINUX_VERSION_CODE.
func explainOldKernel(err error, version uint32) error {
	const oldest = 6<<16 | 1<<8
	if refusal := new(ebpf.VerifierError); version < oldest && (errors.Is(err, unix.EPERM) || errors.As(err, &refusal)) {
		return fmt.Errorf("bpf: Linux %d.%d refuses the program", version>>16, version>>8&0xff)
	}
	return err
}

func tryLoadingPrograms(o Options) error {
	s, err := newPersistentMaps(1)
	if err != nil {
		return err
	}
	defer s.close()
	d, err := partition.NewDivider(partition.Plan{
		VIPs: partition.Hosts(netip.MustParseAddr("192.0.2.1")), Buckets: 1, Default: partition.OutboundDivision,
	})
	if err != nil {
		return err
	}
	// An inside interface selects the most general form of the program.
	programs, err := loadPrograms(s, d.IdentityChange(), 0, cLAN{InsideIfindex: 1}, o)
	if err != nil {
		return err
	}
	programs.Close()
	return nil
}
