package bpf

import (
	"net/netip"
	"runtime"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/capability"
	"saru/internal/kernel/fastpath"
	"saru/partition"
	"saru/test/lib/need"
)

// A real-time thread in the verifier would keep its processor from the heartbeats.
func TestProgramsLoadOutsideRealTimeClass(t *testing.T) {
	needBPF(t)
	need.RealTimeClass(t)
	// The thread stays locked, so that it ends with the test.
	runtime.LockOSThread()
	if err := unix.SchedSetAttr(0, &unix.SchedAttr{Policy: unix.SCHED_RR, Priority: 1}, 0); err != nil {
		t.Fatal(err)
	}
	loader, wasOrdinary := unix.Gettid(), make(chan struct{})
	go func() {
		for ; t.Context().Err() == nil; time.Sleep(time.Millisecond) {
			if attr, err := unix.SchedGetAttr(loader, 0); err == nil && attr.Policy == unix.SCHED_NORMAL {
				close(wasOrdinary)
				return
			}
		}
	}()
	for range 100 {
		began := time.Now()
		must(t, Probe(Options{WithoutPerfmon: true}))
		select {
		case <-wasOrdinary:
			t.Logf("a load took %v", time.Since(began))
			return
		case <-time.After(10 * time.Millisecond):
		}
	}
	t.Error("the thread stayed in the real-time class during all loads")
}

// Probe tries one form only. The others are first loaded when the services change.
func TestKernelAcceptsEveryFormWithFastPath(t *testing.T) {
	needBPF(t)
	need.EveryKernel(t)
	path, err := fastpath.Open(fastpath.Config{HasFilter: true})
	must(t, err)
	defer path.Close()
	s, err := newPersistentMaps(1)
	must(t, err)
	defer s.close()
	plain := partition.Plan{VIPs: partition.Hosts(netip.MustParseAddr("192.0.2.1")), Buckets: 1, Default: partition.Division{Sense: partition.SrcPort}}
	withService := plain
	withService.Services = []partition.Service{{VIP: plain.VIPs[0], Port: 80, Division: partition.OutboundDivision}}
	for _, plans := range [][2]partition.Plan{{plain, plain}, {plain, withService}, {withService, withService}} {
		change, err := partition.NewChangeFromPlans(plans[0], plans[1])
		must(t, err)
		for _, lan := range []cLAN{{}, {IsForwardMode: true}, {IsForwardMode: true, IsLocal: true}, {Relabeling: relabeled}, {Relabeling: awaitsRelabeler}} {
			o := Options{WithoutPerfmon: true, SkipsLaterPrograms: lan != cLAN{}, XDP: true, FastPath: path, ForwardsInXDP: true}
			programs, err := loadPrograms(s, change, 0, lan, o)
			must(t, err)
			programs.Close()
		}
	}
}

// A guest whose verifier skips its rules against Spectre would let every other test pass with
// programs that an operator's kernel refuses.
func TestGuestsVerifierAddsBarriersWithoutPerfmon(t *testing.T) {
	need.Guest(t, need.Plain)
	need.BPF(t)
	need.EveryKernel(t)
	// The first store to a slot of the stack gets a barrier.
	code := asm.Instructions{asm.Mov.Imm(asm.R0, 0), asm.StoreMem(asm.RFP, -8, asm.R0, asm.DWord), asm.Return()}
	var program *ebpf.Program
	must(t, capability.RunWithoutPerfmon(func() (err error) {
		program, err = ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SchedCLS, Instructions: code})
		return err
	}))
	defer program.Close()
	info, err := program.Info()
	must(t, err)
	size, err := info.TranslatedSize()
	must(t, err)
	if uint64(size) <= code.Size() {
		t.Error("the verifier added no barrier; boot the guest without mitigations=off")
	}
}
