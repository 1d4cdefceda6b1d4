package nft_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"saru/partition/nft"
	"saru/partition/queue"
	"saru/test/need"
)

// A judged filter is one whose queues are read.
type judged struct {
	*queue.Filter
	cancel context.CancelFunc
	done   chan error
}

func openQueues(cfg nft.Config) (filter, error) {
	f, err := queue.Open(cfg)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	j := &judged{f, cancel, make(chan error, 1)}
	go func() { j.done <- f.Run(ctx) }()
	<-f.Ready()
	return j, nil
}

func byQueues(d *director) bool {
	_, is := d.filter.(*judged)
	return is
}

// Stats waits for the verdicts on what has come.
func (j *judged) Stats() (s nft.Stats, err error) {
	for end := time.Now().Add(10 * time.Second); time.Now().Before(end); time.Sleep(time.Millisecond) {
		if s, err = j.Filter.Stats(); err != nil || s.Waiting == 0 {
			break
		}
	}
	return s, err
}

// awaitVerdicts waits until what has come is judged, if queues do that.
func (d *director) awaitVerdicts() {
	if j, ok := d.filter.(*judged); ok {
		time.Sleep(time.Millisecond) // a frame is counted just before it is queued
		if _, err := j.Stats(); err != nil {
			d.t.Fatal(err)
		}
	}
}

func (j *judged) Close() error {
	j.cancel()
	err := <-j.done
	j.done <- nil
	return errors.Join(err, j.Filter.Close())
}

// What holds where rules judge holds where queues do.
func TestQueues(t *testing.T) {
	need.Kernel(t, need.Cluster)
	if err := nft.ProbeQueues(); errors.Is(err, nft.ErrNotSupported) {
		t.Skip(err)
	}
	backend(openQueues).passes(t, commonTests...)
	backend(openQueues).passes(t, TestForward, TestHalfTable, TestFlushRuleset)
}
