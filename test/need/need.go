// Package need lets a test declare, in its first lines, what it needs:
//
//	func TestTableIsMirrored(t *testing.T) {
//		need.Guest(t, need.CountedClock)
//		need.Long(t)
//		...
//
// The command test/cmd/suite reads these calls from the source, and decides from
// them which make target runs the test, and where:
//
//	declaration    make check   make test          make test-kernels
//	none           natively     natively           -
//	Root           -            natively           -
//	Kernel         -            natively           in a guest
//	IPVS, Guest    -            in a guest         in a guest
//	Long           -            -                  in its guest, or else natively
//
// A declaration in a fixture counts for every test that calls the fixture,
// directly or through other functions of any package. Calls of methods are not
// followed. If several declarations name a kind of guest, the one nearest to the
// test decides, so a test can override its fixture. Arguments must be written as
// the constants of this package, or as string literals.
//
// Prefer CountedClock: other load on the machine cannot fail such a guest's tests,
// and their idle waits cost nothing.
package need

import (
	"fmt"
	"os"
	"testing"

	"saru/internal/rawsys"
)

// A Kind is a way to run a guest. Its value is that of the lab's SARU_LAB_ACCEL.
type Kind string

const (
	// Plain has two emulated processors that run in parallel, in real time.
	Plain Kind = "plain"
	// Cluster is like Plain, with coarse timers that make idle daemons cheaper.
	Cluster Kind = "cluster"
	// SingleCPU has two processors that take turns on one thread, in real time.
	// It is safe while the kernel rewrites its own code, as for BPF and modules.
	SingleCPU Kind = "single"
	// CountedClock has one processor, and a clock that counts instructions and
	// skips idle time. It is also safe while the kernel rewrites its own code.
	CountedClock Kind = "icount"
	// Dedicated is like SingleCPU, and is booted for this one test, which may leave it unusable.
	Dedicated Kind = "own"
)

// These are the keys of the attributes that tests leave in the output of "go test -json".
const (
	// RealTimeAttr has the reason that was given to RealTime.
	RealTimeAttr = "realtime"
	// GuestAttr marks a test that has asked for a guest, and has the kind.
	GuestAttr = "guest"
)

// InGuest reports whether the test runs in one of the lab's guests.
func InGuest() bool { return os.Getenv("SARU_LAB_KERNEL") != "" }

// Root skips the test unless it runs as root.
func Root(t testing.TB) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
}

// Kernel declares that the test works on the machine's own kernel, but that its
// result depends on the kernel's version. It implies Root.
func Kernel(t testing.TB, kind Kind) {
	t.Helper()
	setAttr(t, GuestAttr, string(kind))
	Root(t)
}

// IPVS declares that the test needs a kernel with IPVS, which the suite provides
// by a guest. Under a plain "go test" the machine's own kernel serves if it has
// loaded ip_vs; otherwise the test skips. It implies Root.
func IPVS(t testing.TB, kind Kind) {
	t.Helper()
	if _, err := os.Stat("/proc/net/ip_vs"); err != nil {
		Guest(t, kind)
	}
	Kernel(t, kind)
}

// Guest skips the test unless it runs in a guest. It is for tests that change the
// whole machine, for example by loading a module or by setting the clock. With Dedicated
// it also skips in a guest of any other kind.
func Guest(t testing.TB, kind Kind) {
	t.Helper()
	if !InGuest() || kind == Dedicated && os.Getenv("SARU_OWN_GUEST") == "" {
		setAttr(t, GuestAttr, string(kind))
		t.Skipf("needs a guest of the lab (%s)", kind)
	}
}

// BPF skips the test on a kernel that is too old for the project's BPF programs. It
// goes by the version, so that programs which a newer kernel refuses fail the test.
func BPF(t testing.TB) {
	t.Helper()
	release := rawsys.KernelRelease()
	var major, minor int
	if _, err := fmt.Sscanf(release, "%d.%d", &major, &minor); err != nil {
		t.Fatalf("kernel release %q: %v", release, err)
	}
	if major < 6 || major == 6 && minor < 1 {
		t.Skipf("the BPF programs need Linux 6.1, and this is %d.%d", major, minor)
	}
}

// RealTime declares that a stalled machine can fail the test. The suite retries
// no other test, and this one only if the machine stalled while it ran. A test in
// virtual time never declares it. The reason is one line.
func RealTime(t testing.TB, reason string) { setAttr(t, RealTimeAttr, reason) }

// AllCPUs declares that the test's guest needs all processors of the machine, so
// that the suite runs nothing beside it. It has no effect on CountedClock.
func AllCPUs(testing.TB) {}

// Long declares that the test takes too long for "make test".
func Long(testing.TB) {}

// EveryKernel declares that "make test-kernels" runs the test on every supported kernel,
// and not only on those that get all tests.
func EveryKernel(testing.TB) {}

// Target adds the test to the make target of that name, such as "bound". That
// target runs the test in its guest if it needs one, and otherwise natively. If a
// kind is given, the test runs in such a guest as well.
func Target(_ testing.TB, _ string, _ ...Kind) {}

// OnlyTarget is like Target, and takes the test out of the targets in the table.
func OnlyTarget(_ testing.TB, _ string, _ ...Kind) {}

func setAttr(t testing.TB, key, value string) {
	if t, ok := t.(*testing.T); ok { // Benchmarks share fixtures, but the suite does not run them.
		t.Attr(key, value)
	}
}
