package saru

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"saru/internal/saru/transport"
	"saru/partition/lan"
)

// supervise runs a share's daemon until ctx ends. It starts a new daemon whenever an
// interface of the share is recreated.
func supervise(ctx context.Context, share *atomic.Pointer[daemon], changes *lan.Changes) error {
	for {
		d := share.Load()
		err := d.run(ctx)
		if !errors.Is(err, transport.ErrRecreated) {
			return err
		}
		d.log.Warn("restarting the share", "why", err)
		if d = d.openAgain(ctx, changes); d == nil {
			return nil
		}
		share.Store(d)
	}
}

// openAgain returns an open daemon in place of one that has ended, as soon as the
// configuration fits the machine: the new interface may be gone, too, by now. It returns
// nil when ctx ends.
func (d *daemon) openAgain(ctx context.Context, changes *lan.Changes) *daemon {
	for logged := false; ctx.Err() == nil; logged = true {
		next, err := d.successor(ctx, changes)
		if err == nil {
			next.reloadError.Store(d.reloadError.Load())
			return next
		}
		if !logged {
			d.log.Warn("cannot restart the share yet", "why", err)
		}
		pauseAlive(ctx, d.log, time.Second)
	}
	return nil
}

// successor opens the daemon that follows d, whose engine has stopped. 'saru weight' and
// 'saru drain' stay in force.
func (d *daemon) successor(ctx context.Context, changes *lan.Changes) (*daemon, error) {
	s, err := d.reread()
	if err != nil {
		return nil, err
	}
	weight, drained := d.engine.Overrides()
	if weight != d.file.Cluster.Weight {
		s.Weight = weight
	}
	next := newDaemon(s, d.Options)
	next.ipvs, next.siblings = d.ipvs, d.siblings
	if err = next.listen(); err == nil {
		err = next.open(ctx, changes)
	}
	if err != nil {
		return nil, errors.Join(err, next.close(d.Keep))
	}
	if drained {
		next.engine.StartDrained()
	}
	return next, nil
}
