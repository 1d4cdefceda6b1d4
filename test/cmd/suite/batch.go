package main

import (
	"slices"
	"time"
)

// A batch is jobs that run one after another in one guest. Outside of guests it has one job.
type batch []job

// formBatches lets small jobs share guests, since a boot costs more than most tests. The
// jobs come longest first, and so do the batches' first jobs.
func formBatches(jobs []job) (batches []batch) {
	for _, j := range jobs {
		if i := slices.IndexFunc(batches, func(b batch) bool { return b.accepts(j) }); i >= 0 {
			batches[i] = append(batches[i], j)
		} else {
			batches = append(batches, batch{j})
		}
	}
	return batches
}

// accepts reports whether a job can run in the batch's guest, after the batch's own jobs.
func (b batch) accepts(j job) bool {
	first := b[0]
	canShare := j.place.isGuest() && !j.ownGuest && !first.ownGuest
	isSameGuest := j.place.kernel == first.place.kernel && j.place.kind == first.place.kind && j.alone == first.alone
	return canShare && isSameGuest && b.estimateTime()+j.estimateTime() <= maxJobTime
}

func (b batch) estimateTime() (sum time.Duration) {
	for _, j := range b {
		sum += j.estimateTime()
	}
	return sum
}

// A queue is a group of batches that share a limit on how many run at a time.
type queue int

const (
	hostQueue queue = iota
	guestQueue
	// aloneQueue begins when the other queues are empty.
	aloneQueue
	queueCount
)

func (k jobKey) queue() queue {
	switch {
	case k.alone:
		return aloneQueue
	case k.place.isGuest():
		return guestQueue
	}
	return hostQueue
}
