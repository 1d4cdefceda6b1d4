package observer

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"
)

// maxConnSize is the largest struct ip_vs_conn that the BPF programs can copy, in bytes
// (MAX_CONN_SIZE in record.h).
const maxConnSize = 352

// kernelTypes holds the BTF of the kernel and of ip_vs. They are the same if IPVS is built in.
type kernelTypes struct{ vmlinux, ipvs *btf.Spec }

// findStruct returns a struct or union of ip_vs or of the kernel, or nil.
func (k kernelTypes) findStruct(name string) btf.Type {
	for _, spec := range []*btf.Spec{k.ipvs, k.vmlinux} {
		candidates, _ := spec.AnyTypesByName(name)
		if i := slices.IndexFunc(candidates, func(t btf.Type) bool { return membersOf(t) != nil }); i >= 0 {
			return candidates[i]
		}
	}
	return nil
}

// hasResizableTable reports whether each network namespace has its own connection table.
func (k kernelTypes) hasResizableTable() bool { return k.findStruct("ip_vs_conn_hnode") != nil }

// checkHelpers fails if the programs call a helper function that the kernel lacks. The
// kernel's version does not show that, because distributions backport helpers.
func (k kernelTypes) checkHelpers(spec *ebpf.CollectionSpec) error {
	var helpers *btf.Enum
	if k.vmlinux.TypeByName("bpf_func_id", &helpers) != nil {
		return nil // The verifier decides.
	}
	known := map[int64]bool{}
	for _, h := range helpers.Values {
		if strings.HasPrefix(h.Name, "BPF_FUNC_") {
			known[int64(h.Value)] = true
		}
	}
	for _, p := range spec.Programs {
		for _, ins := range p.Instructions {
			if ins.IsBuiltinCall() && !known[ins.Constant] {
				return unavailableErrorf("the kernel is too old, and lacks BPF helpers that the programs call; use Linux 6.1 or newer")
			}
		}
	}
	return nil
}

// checkFunctions fails if ip_vs lacks a function that the programs trace.
func (k kernelTypes) checkFunctions(spec *ebpf.CollectionSpec) error {
	var function *btf.Func
	if k.ipvs.TypeByName("ip_vs_conn_new", &function) != nil {
		return errNoBTF
	}
	for _, name := range slices.Sorted(maps.Keys(spec.Programs)) {
		if p := spec.Programs[name]; p.Type == ebpf.Tracing && k.ipvs.TypeByName(p.AttachTo, &function) != nil {
			return unavailableErrorf("ip_vs has no function %s; use a kernel whose IPVS has TCP, UDP, SCTP and AH or ESP, or %s",
				p.AttachTo, upgradeRemedy)
		}
	}
	return nil
}

var (
	// nonKernelStructs are the BPF programs' own structs, which are not compared with the
	// kernel's.
	nonKernelStructs = []string{"record", "engine", "before", "walk", "slot"}
	// structsCopiedWhole are kernel structs that the programs copy as a whole, so their layout
	// must be the kernel's.
	structsCopiedWhole = []string{"nf_inet_addr", "ip_vs_seq"}
	// lowByteFields are kernel fields of two bytes of which the programs read only the first.
	// That is enough: their values fit in a byte, and the programs are little-endian.
	lowByteFields = []string{"ip_vs_conn.af", "ip_vs_conn.daf"}
)

// checkFields fails unless each field of ip_vs.h has the same name and size in the kernel.
// The loader adapts only offsets, and the verifier accepts most reads of a wrong size.
func (k kernelTypes) checkFields(programs *btf.Spec) error {
	table := "fixed"
	if k.hasResizableTable() {
		table = "resizable"
	}
	for ours, err := range programs.All() {
		if err != nil {
			return err
		}
		name, variant, _ := strings.Cut(ours.TypeName(), "___")
		isOfOtherVariant := variant != "" && variant != table
		if name == "" || membersOf(ours) == nil || slices.Contains(nonKernelStructs, name) || isOfOtherVariant {
			continue
		}
		if err := compareStructs(name, ours, k.findStruct(name)); err != nil {
			return unavailableErrorf("%w; %s", err, upgradeRemedy)
		}
	}
	if size := sizeOf(k.findStruct("ip_vs_conn")); size > maxConnSize {
		return unavailableErrorf("struct ip_vs_conn has %d bytes, and only %d fit; %s", size, maxConnSize, upgradeRemedy)
	}
	return nil
}

// compareStructs compares the members of ours with those of the same name in theirs.
func compareStructs(path string, ours, theirs btf.Type) error {
	if membersOf(theirs) == nil {
		return fmt.Errorf("the kernel has no struct %s", path)
	}
	copied := slices.Contains(structsCopiedWhole, ours.TypeName())
	if copied && sizeOf(ours) != sizeOf(theirs) {
		return sizeMismatchError(path, ours, theirs)
	}
	for _, want := range membersOf(ours) {
		field := path + "." + want.Name
		got, found := findMember(theirs, want.Name)
		switch {
		case !found:
			return errors.New("the kernel has no field " + field)
		case copied && got.Offset != want.Offset:
			return fmt.Errorf("the field %s has moved", field)
		case got.BitfieldSize != 0:
			return fmt.Errorf("the field %s has become a bit field", field)
		}
		if err := compareFields(field, btf.UnderlyingType(want.Type), btf.UnderlyingType(got.Type)); err != nil {
			return err
		}
	}
	return nil
}

func compareFields(path string, ours, theirs btf.Type) error {
	switch {
	case membersOf(ours) != nil:
		return compareStructs(path, ours, theirs)
	case sizeOf(ours) == sizeOf(theirs), slices.Contains(lowByteFields, path) && sizeOf(theirs) == 2:
		return nil
	}
	return sizeMismatchError(path, ours, theirs)
}

func sizeMismatchError(path string, ours, theirs btf.Type) error {
	return fmt.Errorf("%s has %d bytes instead of %d", path, sizeOf(theirs), sizeOf(ours))
}

// findMember also searches anonymous structs and unions, such as those of struct_group.
func findMember(t btf.Type, name string) (btf.Member, bool) {
	for _, m := range membersOf(t) {
		if m.Name == name {
			return m, true
		}
		if m.Name != "" {
			continue
		}
		if inner, found := findMember(btf.UnderlyingType(m.Type), name); found {
			inner.Offset += m.Offset
			return inner, true
		}
	}
	return btf.Member{}, false
}

// membersOf returns nil unless t is a struct or a union.
func membersOf(t btf.Type) []btf.Member {
	switch t := t.(type) {
	case *btf.Struct:
		return t.Members
	case *btf.Union:
		return t.Members
	}
	return nil
}

// sizeOf returns 0 for a type without a size.
func sizeOf(t btf.Type) int {
	size, _ := btf.Sizeof(t)
	return size
}
