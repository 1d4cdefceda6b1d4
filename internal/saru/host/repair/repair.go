package repair

import (
	"context"
	"log/slog"
	"slices"
	"strings"

	"saru/internal/base/printable"
	"saru/internal/daemon/eventlog"
	"saru/internal/desired"
	"saru/internal/saru/fault"
)

// An Object is a piece of kernel state that the share needs, such as an address,
// a table or a sysctl.
type Object struct {
	desired.Object
	// HarmWhileBroken is how well the director can serve while the object cannot be restored.
	HarmWhileBroken fault.Harm
	// IsHiddenFromStatus keeps the fault out of the status, because saru works without the object.
	IsHiddenFromStatus bool
	// FaultsOnlyIfRepairRefused reports a fault only if the kernel refused the repair, not if
	// the object merely differs again afterwards. For an nftables table that only means that
	// the firewall was reloaded a second time.
	FaultsOnlyIfRepairRefused bool
	// LogsOwnRepairs means that nobody else need log them.
	LogsOwnRepairs bool
}

// A Reporter tells the operator of repairs, and of what stays broken.
type Reporter struct {
	Log      *slog.Logger
	Events   *eventlog.Log
	SetFault func(context.Context, fault.Fault)
}

// NewReconciler returns the task that compares the objects with the kernel, and repairs them.
func (r Reporter) NewReconciler(ctx context.Context, required []Object) *desired.Reconciler {
	var objects []desired.Object
	byName := map[string]Object{}
	for _, o := range required {
		objects = append(objects, o.Object)
		byName[o.String()] = o
	}
	return desired.NewReconciler(func(o desired.Object, outcome desired.Outcome) {
		r.reportRepair(ctx, byName[o.String()], outcome)
	}, objects...)
}

// reportRepair logs the repairs of an object, and reports what stays broken as a fault.
func (r Reporter) reportRepair(ctx context.Context, o Object, outcome desired.Outcome) {
	if !o.LogsOwnRepairs {
		for _, what := range printable.Abbreviate(outcome.RepairedDifferences) {
			LogRepair(r.Log, r.Events, what)
		}
	}
	message := DescribeDifferences(outcome.RemainingDifferences)
	if o.FaultsOnlyIfRepairRefused && outcome.Err == nil {
		message = ""
	}
	r.SetFault(ctx, fault.Fault{Source: fault.SourceKernelState, Subject: o.String(), Harm: o.HarmWhileBroken, IsHiddenFromStatus: o.IsHiddenFromStatus, Message: message})
}

// LogRepair records that saru has restored a piece of kernel state.
func LogRepair(log *slog.Logger, events *eventlog.Log, what string) {
	log.Warn("restored kernel state that another program changed", "state", what)
	events.Note(eventlog.KindKernelState, "restored kernel state that another program changed: %s", what)
}

// DescribeDifferences joins differences into one line of a readable length. The last one is kept,
// since it has the errors of the repair, one to a line.
func DescribeDifferences(all []string) string {
	if len(all) == 0 {
		return ""
	}
	last := len(all) - 1
	return strings.Join(slices.Concat(printable.Abbreviate(all[:last]), printable.Abbreviate(strings.Split(all[last], "\n"))), "; ")
}
