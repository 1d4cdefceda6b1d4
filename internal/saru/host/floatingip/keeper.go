package floatingip

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"saru/internal/base/task"
	"saru/internal/daemon/eventlog"
	"saru/internal/saru/fault"
	"saru/internal/saru/settings"
)

const (
	// checkInterval is how often a Keeper looks for entries that another program has removed.
	checkInterval = time.Second
	// reopenGracePeriod is how long the entries outlast a filter that another program has removed.
	reopenGracePeriod = 5 * time.Second
)

// A Keeper keeps one share's entries in the kernel for as long as this director owns the share.
// SetOwner and AwaitReopening do nothing on a nil Keeper.
type Keeper struct {
	Log      *slog.Logger
	Events   *eventlog.Log
	Registry *Registry
	// Settings returns the share's settings that are in force. They must have an OwnerNetwork.
	Settings func() *settings.Share

	mu      sync.Mutex
	isOwner bool
	// releaseAt is when the entries are removed unless SetOwner is called, or zero.
	releaseAt time.Time
	// last is the outcome of the last update.
	last setResult
}

// SetOwner adds or removes the entries, and returns when the kernel has done that. Run reports
// what has failed, and tries it again.
func (k *Keeper) SetOwner(isOwner bool) {
	if k == nil {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.releaseAt = (time.Time{})
	if k.isOwner != isOwner {
		k.isOwner = isOwner
		k.updateLocked()
	}
}

// AwaitReopening keeps the entries for a while although the filter admits nothing. It does not
// block. After a firewall's reload the owner opens its new filter within a heartbeat or two. With
// the addresses, the kernel would delete other programs' routes that depend on them, and forget
// the connections that it masquerades with them.
func (k *Keeper) AwaitReopening() {
	if k == nil {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.releaseAt.IsZero() {
		k.releaseAt = time.Now().Add(reopenGracePeriod)
	}
}

// Update makes the kernel follow a change of the settings.
func (k *Keeper) Update() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.updateLocked()
}

func (k *Keeper) updateLocked() {
	s := k.Settings()
	if !k.releaseAt.IsZero() && time.Now().After(k.releaseAt) {
		k.isOwner = false
	}
	if !k.isOwner {
		k.last = k.Registry.set(s.ID, nil)
		return
	}
	k.last = k.Registry.set(s.ID, s.OwnerNetwork.Entries())
	if n := len(k.last.restored); n > 0 {
		what := fault.List(k.last.restored, n)
		k.Log.Warn("restored kernel state that was missing", "state", what)
		k.Events.Note(eventlog.KindKernelState, "restored kernel state that was missing: %s", what)
	}
}

// Run repairs the entries until ctx ends, and passes what it cannot repair to setFault.
//
// Such a fault only warns. It ends when the share leaves, since only the owner can try its
// entries. If it moved the share, a failback would bring the share here again and again. Probes
// move it instead, if clients get nothing.
func (k *Keeper) Run(ctx context.Context, setFault func(context.Context, fault.Fault)) error {
	for task.AwaitNextPeriod(ctx, checkInterval) {
		k.mu.Lock()
		k.updateLocked()
		last := k.last
		k.mu.Unlock()
		setFault(ctx, fault.Fault{
			Source: fault.SourceKernelState, Subject: "the owner's addresses", Message: summarize(last.addressErrs),
			Impact: "clients of a virtual IP get nothing", FailsClients: true,
		})
		setFault(ctx, fault.Fault{
			Source: fault.SourceKernelState, Subject: "the owner's routes", Message: summarize(last.otherErrs),
			Impact: "the owner's network is not as configured", Remedy: "compare share.routes and share.rules with 'ip address' and 'ip route'",
		})
	}
	return nil
}

// Close removes the entries.
func (k *Keeper) Close() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.isOwner = false
	k.updateLocked()
	return errors.Join(k.last.otherErrs...)
}

// summarize words errors for a fault. It returns "" if there is none.
func summarize(errs []error) string {
	switch len(errs) {
	case 0:
		return ""
	case 1:
		return errs[0].Error()
	}
	return fmt.Sprintf("%v, and %d more like it", errs[0], len(errs)-1)
}
