package engine

import (
	"bytes"
	"context"
	"slices"
	"time"

	"saru/conntable"
	"saru/internal/base/task"
	"saru/internal/syncd/source"
)

// DeletionTime is how long a deleted entry may stay in the kernel. The sync threads delete by
// setting a timeout of one second.
const DeletionTime = 1200 * time.Millisecond

// maxDeletionPasses allows for templates, which the kernel keeps until their connections are gone.
const maxDeletionPasses = 3

// IsRestored reports whether Run is about to fail with seal.ErrRestored, or has done so.
func (e *Engine) IsRestored() bool { return e.isRestored.Load() }

// deleteRestoredEntries empties the kernel's table after a restored snapshot. The next run would
// take its entries for newer than the peers' records, and send clients back to their old servers.
// That run must not begin for DeletionTime.
func (e *Engine) deleteRestoredEntries(ctx context.Context) error {
	e.isRestored.Store(true)
	e.synced.Store(false)
	for range maxDeletionPasses {
		// Deleting during the reading would make /proc skip entries.
		var stale []conntable.Connection
		_, err := e.readKernelTable(ctx.Err, func(k *source.Entry) {
			source.ToMirrorForm(&k.Connection)
			if e.isMirrored(&k.Connection) && !e.hasNoClient(&k.Connection) {
				c := k.Connection
				c.PEData = bytes.Clone(c.PEData)
				stale = append(stale, c)
			}
		})
		if err != nil || len(stale) == 0 {
			return err
		}
		templates := 0
		for _, c := range stale {
			if c.Template {
				templates++
			}
		}
		for some := range slices.Chunk(stale, injectBatchSize) {
			if err := e.deleteFromKernel(some...); err != nil {
				return err
			}
		}
		if templates == 0 || templates == len(stale) {
			break
		}
		task.Pause(ctx, DeletionTime)
	}
	return e.kernel.AwaitProcessed(ctx)
}
