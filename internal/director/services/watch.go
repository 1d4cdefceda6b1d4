package services

import (
	"context"
	"errors"
	"time"

	"saru/internal/task"
)

const (
	// watchEvery is the shortest time between two looks of Watch.
	watchEvery = 50 * time.Millisecond
	// watchRest is how many times longer than a look Watch waits for the next.
	watchRest = 200
	// editTime is how long a program may take to add a service and its real servers. A
	// division for half of such an edit would delay the right one by seconds.
	editTime = 10 * time.Millisecond
)

// Watch looks for changes of the services until ctx ends, because IPVS reports none. It
// begins when a share has LVS-NAT. Only there does a late change of the division
// lose packets: replies from a port that it does not name reach the wrong director.
func (r *Reader) Watch(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-r.nat:
		return r.watch(ctx, lister{dial: dialIPVS})
	}
}

func (r *Reader) watch(ctx context.Context, l lister) (err error) {
	defer func() { err = errors.Join(err, l.close()) }()
	var last []Virtual
	var took time.Duration
	for every := watchEvery; task.NextRound(ctx, every); {
		start, before := time.Now(), took
		all, err := l.virtuals(true)
		if err != nil { // package redivide warns
			every = ReadEvery
			continue
		}
		took = time.Since(start)
		// One slow look may only have been interrupted.
		every = watchEvery + (watchRest * min(took, before)).Truncate(watchEvery)
		if !Equal(all, last) && task.Pause(ctx, editTime) {
			last = all
			r.announce()
		}
	}
	return nil
}

// Changed returns a channel that is closed when Watch next finds a change. Services then
// returns the changed services.
func (r *Reader) Changed() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.changed == nil {
		r.changed = make(chan struct{})
	}
	return r.changed
}

func (r *Reader) announce() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.changed != nil {
		close(r.changed)
	}
	r.at, r.changed = time.Time{}, nil
}
