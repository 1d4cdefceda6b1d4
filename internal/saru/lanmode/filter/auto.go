package filter

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"saru/internal/daemon/eventlog"
	"saru/internal/kernel/capability"
	"saru/internal/kernel/nl"
	"saru/internal/saru/settings"
	"saru/partition"
	"saru/partition/bpf"
	"saru/partition/nft"
)

// BPFIsSafe is the reason why backend auto takes BPF.
const BPFIsSafe = "the kernel and the interfaces allow it"

// DescribeBPFError returns an error of package bpf as one line for an operator.
func DescribeBPFError(err error) string {
	text := strings.NewReplacer("bpf: ", "", "\n", "; ").Replace(err.Error())
	if errors.Is(err, nft.ErrNotSupported) && !errors.Is(err, bpf.ErrNeedsPerfmon) {
		text += "; BPF needs " + capability.BPFRequirements
	}
	return text
}

// A leasedBackend is a backend between which share.backend = "auto" chooses.
type leasedBackend interface {
	Backend
	LeaseRenewer
	ArmShort(n uint64, lease time.Duration) error
	ConfirmShort(n uint64, lease time.Duration) error
}

// A backendChoice is the backend that an autoBackend uses, and the reason.
type backendChoice struct {
	leasedBackend
	name, why string
	usesXDP   bool
}

// An autoBackend implements share.backend = "auto". It takes BPF where that is safe. If BPF
// fails later, or another tool attaches a tc program or sets the packets' priority, it changes
// to nftables until the share starts again.
//
// What must hold:
//
//   - The backend changes only in Reset and Replan, after which the engine expects all buckets
//     to be closed and no lease.
//   - BPF admits nothing before nftables is installed, and its table stays until one transaction
//     replaces it. So no packet passes unfiltered in between.
//   - nftables gets the plans and the stage that BPF had.
type autoBackend struct {
	log    *slog.Logger
	events *eventlog.Log
	choice atomic.Pointer[backendChoice]
	// bpfFailure is set from a failure of BPF until nftables has taken over.
	bpfFailure atomic.Pointer[error]

	// planMu serialises the calls that load plans or change the backend. It is taken first.
	planMu sync.Mutex
	// cfg has the plan that rules at the stage partition.Prepared.
	cfg nft.Config
	// nextPlan is the second plan of the last Prepare, or nil.
	nextPlan *partition.Plan
	// beforeLeavingBPF is the function of BeforeLeavingBPF, or nil.
	beforeLeavingBPF func()

	// kernelMu keeps the calls that use netlink from a backend that is being closed.
	kernelMu sync.RWMutex
	// isAbsent is set while BPF is closed, and nftables could not be installed.
	isAbsent bool
	// bpfStats and bpfBuckets are the last counts of BPF, so that no counter falls.
	bpfStats   nft.Stats
	bpfBuckets []nft.BucketStats

	// stageMu is never held across a netlink call, because the engine's loop takes it.
	stageMu sync.Mutex
	stage   partition.Stage
	// isLoadingPlan is set while planMu's holder needs the stage to stay as it is.
	isLoadingPlan bool
}

// openAutoBackend installs the best backend that works, with all buckets closed.
func openAutoBackend(log *slog.Logger, events *eventlog.Log, cfg nft.Config, o bpf.Options) (*autoBackend, error) {
	choice, err := tryBPF(cfg, o)
	if err != nil {
		if choice, err = openNftablesInstead(cfg, DescribeBPFError(err)); err != nil {
			return nil, err
		}
	}
	log.Info("chose the packet filter", "backend", choice.name, "why", choice.why)
	a := &autoBackend{log: log, events: events, cfg: cfg, stage: partition.Prepared}
	a.choice.Store(choice)
	return a, nil
}

// tryBPF opens the BPF backend if it is safe. It does without XDP if a driver refuses that.
func tryBPF(cfg nft.Config, o bpf.Options) (*backendChoice, error) {
	if err := bpf.CheckInterfaces(cfg); err != nil {
		return nil, err
	}
	why := BPFIsSafe
	o.WithoutPerfmon = true
	// Verify changes to nftables when another tool attaches a program.
	o.SkipsLaterPrograms = true
	f, err := bpf.Open(cfg, o)
	if errors.Is(err, bpf.ErrXDP) {
		o.XDP, why = false, "without XDP: "+DescribeBPFError(err)
		f, err = bpf.Open(cfg, o)
	}
	if err != nil {
		// Probe names the usual causes in plainer words.
		if cause := bpf.Probe(o); cause != nil {
			err = cause
		}
		return nil, err
	}
	return &backendChoice{f, settings.BackendBPF, why, o.XDP}, nil
}

func openNftablesInstead(cfg nft.Config, why string) (*backendChoice, error) {
	// The interface may have got a new MAC since the start. Open reports one that is gone.
	if ifi, err := nl.InterfaceByName(cfg.Interface); err == nil && cfg.Own {
		cfg.MAC = ifi.HardwareAddr
	}
	f, err := nft.Open(cfg)
	if err != nil {
		return nil, err
	}
	return &backendChoice{leasedBackend: f, name: settings.BackendNftables, why: why}, nil
}

// isChangingBackend reports whether the next Reset replaces BPF by nftables.
func (a *autoBackend) isChangingBackend() bool { return a.bpfFailure.Load() != nil }

// noteFailure makes the next Reset or Replan change to nftables, if err is a failure of BPF.
// Errors of the plan, the table or an interface would strike nftables too.
func (a *autoBackend) noteFailure(err error) {
	if errors.Is(err, bpf.ErrProgram) || errors.Is(err, bpf.ErrNeighbour) || errors.Is(err, bpf.ErrTagLost) {
		a.bpfFailure.CompareAndSwap(nil, &err)
	}
}

// BeforeLeavingBPF makes b call f if it changes from BPF to nftables. The program is then still
// attached, and has no buckets.
func BeforeLeavingBPF(b Backend, f func()) {
	if a, is := b.(*autoBackend); is {
		a.planMu.Lock()
		defer a.planMu.Unlock()
		a.beforeLeavingBPF = f
	}
}

// changeToNftables replaces the failed BPF backend. The caller holds planMu.
func (a *autoBackend) changeToNftables() error {
	stage := a.holdStage()
	defer a.releaseStage(stage)
	a.kernelMu.Lock()
	defer a.kernelMu.Unlock()
	if !a.isAbsent {
		old := a.choice.Load().leasedBackend.(*bpf.Filter)
		if a.beforeLeavingBPF != nil {
			_ = old.Apply(nft.Desired{}) // It fails only if all buckets are closed already.
			a.beforeLeavingBPF()
		}
		a.bpfStats, _ = old.Stats() // Counts that cannot be read are lost.
		a.bpfBuckets, _ = old.Buckets()
		if err := old.CloseButKeepTable(); err != nil {
			a.log.Warn("cannot remove the BPF program", "err", err)
		}
		a.isAbsent = true
	}
	failure := *a.bpfFailure.Load()
	why := DescribeBPFError(failure)
	if errors.Is(failure, bpf.ErrProgram) {
		why = "BPF failed while saru ran: " + why
	}
	next, err := openNftablesInstead(a.cfg, why)
	if err == nil && a.nextPlan != nil {
		if err = errors.Join(next.Prepare(a.cfg.Plan, *a.nextPlan), next.Enter(stage)); err != nil {
			err = errors.Join(err, next.Close())
		}
	}
	if err != nil {
		return fmt.Errorf("%s; and nftables fails too: %w: %w", why, err, nft.ErrUnknown)
	}
	a.choice.Store(next)
	a.bpfFailure.Store(nil)
	a.isAbsent = false
	a.log.Warn("changed the packet filter to nftables; the share reopens with the next lease", "why", why)
	a.events.Note(eventlog.KindPacketFilter, "nftables filters now, because %s", why)
	return nil
}

// holdStage makes Enter fail until releaseStage, and returns the stage.
func (a *autoBackend) holdStage() partition.Stage {
	a.stageMu.Lock()
	defer a.stageMu.Unlock()
	a.isLoadingPlan = true
	return a.stage
}

func (a *autoBackend) releaseStage(stage partition.Stage) {
	a.stageMu.Lock()
	defer a.stageMu.Unlock()
	a.stage, a.isLoadingPlan = stage, false
}

func (a *autoBackend) Reset() error {
	a.planMu.Lock()
	defer a.planMu.Unlock()
	if !a.isChangingBackend() {
		err := a.choice.Load().Reset()
		a.noteFailure(err)
		if !a.isChangingBackend() {
			return err
		}
	}
	return a.changeToNftables()
}

func (a *autoBackend) Replan(p partition.Plan) (err error) {
	a.planMu.Lock()
	defer a.planMu.Unlock()
	if !a.isChangingBackend() {
		// Any other error is about the plan or the table, and has changed nothing.
		if err = a.choice.Load().Replan(p); err != nil && !errors.Is(err, nft.ErrUnknown) {
			return err
		}
		a.noteFailure(err)
	}
	a.cfg.Plan, a.nextPlan = p, nil
	a.releaseStage(partition.Prepared)
	if a.isChangingBackend() {
		return a.changeToNftables()
	}
	return err
}

// Prepare does not change the backend itself, because buckets are open. After a failure of BPF
// the next Arm makes the engine call Reset, and the caller's next try reaches nftables.
func (a *autoBackend) Prepare(from, to partition.Plan) error {
	a.planMu.Lock()
	defer a.planMu.Unlock()
	if failure := a.bpfFailure.Load(); failure != nil {
		return *failure
	}
	stage := a.holdStage()
	err := a.choice.Load().Prepare(from, to)
	if err == nil {
		a.cfg.Plan = from
		a.nextPlan = &to
		stage = partition.Prepared
	}
	a.noteFailure(err)
	a.releaseStage(stage)
	return err
}

func (a *autoBackend) Enter(stage partition.Stage) error {
	a.stageMu.Lock()
	defer a.stageMu.Unlock()
	if a.isLoadingPlan {
		return nft.ErrPreparing
	}
	a.stage = stage
	return a.choice.Load().Enter(stage)
}

func (a *autoBackend) Arm(n uint64) error { return a.orGone(a.choice.Load().Arm(n)) }

func (a *autoBackend) ArmShort(n uint64, lease time.Duration) error {
	return a.orGone(a.choice.Load().ArmShort(n, lease))
}

// orGone returns nft.ErrGone after a failure of BPF, so that the engine verifies the filter at once.
func (a *autoBackend) orGone(err error) error {
	if a.isChangingBackend() {
		return nft.ErrGone
	}
	return err
}

func (a *autoBackend) Confirm(n uint64) error { return a.choice.Load().Confirm(n) }

func (a *autoBackend) ConfirmShort(n uint64, lease time.Duration) error {
	return a.choice.Load().ConfirmShort(n, lease)
}

func (a *autoBackend) Renewable() error { return a.choice.Load().Renewable() }

// useBackend calls f with the backend, or returns nft.ErrGone if there is none.
func (a *autoBackend) useBackend(f func(Backend) error) error {
	a.kernelMu.RLock()
	defer a.kernelMu.RUnlock()
	if a.isAbsent {
		return nft.ErrGone
	}
	return f(a.choice.Load())
}

func (a *autoBackend) Apply(d nft.Desired) error {
	return a.useBackend(func(b Backend) error { return b.Apply(d) })
}

func (a *autoBackend) Settle(buckets *partition.Set, d time.Duration) error {
	return a.useBackend(func(b Backend) error { return b.Settle(buckets, d) })
}

func (a *autoBackend) Verify() (intact bool, err error) {
	err = a.useBackend(func(b Backend) (err error) {
		if f := AsBPF(a); f != nil {
			a.noteFailure(f.CheckNeighbours())
			a.noteFailure(f.CheckTags())
		}
		intact, err = b.Verify()
		return err
	})
	if a.isChangingBackend() {
		return false, nil
	}
	return intact, err
}

func (a *autoBackend) Stats() (s nft.Stats, err error) {
	err = a.useBackend(func(b Backend) (err error) {
		s, err = b.Stats()
		s.AddCounts(&a.bpfStats)
		return err
	})
	return s, err
}

func (a *autoBackend) Buckets() (all []nft.BucketStats, err error) {
	err = a.useBackend(func(b Backend) (err error) {
		all, err = b.Buckets()
		for i, earlier := range a.bpfBuckets[:min(len(all), len(a.bpfBuckets))] {
			all[i].OpenOurs += earlier.OpenOurs
			all[i].OpenForeign += earlier.OpenForeign
			all[i].RestOurs += earlier.RestOurs
			all[i].RestForeign += earlier.RestForeign
		}
		return err
	})
	return all, err
}

func (a *autoBackend) Close() error {
	a.planMu.Lock()
	defer a.planMu.Unlock()
	return a.choice.Load().Close()
}
