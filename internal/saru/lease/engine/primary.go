package engine

import (
	"context"
	"time"

	"saru/internal/base/task"
	"saru/internal/primary"
)

// A PrimaryRecord is the result of membership.Core.PrimaryRecord.
type PrimaryRecord struct {
	primary.Record
	HasResult bool
}

// RestorePrimaryRecord makes an engine that does not run yet go on with the record of an earlier process.
func (e *Engine) RestorePrimaryRecord(ctx context.Context, record primary.Record) {
	e.queueCall(ctx, func(time.Duration) { e.core.RestorePrimaryRecord(record) })
}

// SetPrimaryResult applies a result of the tracker that finds the primary, and returns this director's
// state and record. passedCheckBeganAt is when the tracker's last check began that passed.
func (e *Engine) SetPrimaryResult(ctx context.Context, result primary.Result, passedCheckBeganAt time.Time) (primary.State, primary.Record, error) {
	type answer struct {
		state  primary.State
		record primary.Record
	}
	a, err := queryEngine(ctx, e, func(now time.Duration) answer {
		e.core.SetPrimaryResult(now, result, now-time.Since(passedCheckBeganAt))
		record, _ := e.core.PrimaryRecord()
		return answer{e.core.Snapshot(now).Members[0].Primary, record}
	})
	return a.state, a.record, err
}

// ForgetPrimary is for a share that has lost its tracker for the primary.
func (e *Engine) ForgetPrimary(ctx context.Context) {
	e.queueCall(ctx, func(now time.Duration) { e.core.ForgetPrimary(now) })
}

// PrimaryRecordChanges returns a channel that gets a value when the result of PrimaryRecord has changed.
func (e *Engine) PrimaryRecordChanges() <-chan struct{} { return e.primaryRecordChanged }

// PrimaryRecord returns what the director must store.
func (e *Engine) PrimaryRecord(ctx context.Context) (PrimaryRecord, error) {
	return queryEngine(ctx, e, func(time.Duration) PrimaryRecord { return e.publishedPrimaryRecord })
}

// NotePrimaryRecordStored tells the engine that the attempt to store a record has ended.
func (e *Engine) NotePrimaryRecordStored(ctx context.Context, record primary.Record, hasSucceeded bool) {
	e.queueCall(ctx, func(now time.Duration) { e.core.NotePrimaryRecordStored(now, record, hasSucceeded) })
}

func (e *Engine) publishPrimaryRecord() {
	record, hasResult := e.core.PrimaryRecord()
	if current := (PrimaryRecord{record, hasResult}); current != e.publishedPrimaryRecord {
		e.publishedPrimaryRecord = current
		task.Wake(e.primaryRecordChanged)
	}
}
