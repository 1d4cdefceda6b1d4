package services

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"saru/conntable"
	"saru/ipvs"
)

// An editedIPVS has one service under LVS-NAT.
type editedIPVS struct {
	mu    sync.Mutex
	port  uint16        // of its real server
	takes time.Duration // to list the services
	err   error
	looks int
}

func (e *editedIPVS) edit(f func()) {
	e.mu.Lock()
	defer e.mu.Unlock()
	f()
}

func (e *editedIPVS) Services() (all []ipvs.Service, err error) {
	var takes time.Duration
	e.edit(func() { takes, err, e.looks = e.takes, e.err, e.looks+1 })
	time.Sleep(takes)
	return []ipvs.Service{{}}, err
}

func (e *editedIPVS) Dests(ipvs.Service) (all []ipvs.Dest, err error) {
	e.edit(func() {
		all = []ipvs.Dest{{Addr: netip.AddrPortFrom(netip.IPv4Unspecified(), e.port), Forward: conntable.FlagFwdMasq}}
	})
	return all, nil
}

func (e *editedIPVS) Close() error { return nil }

// watched returns a reader that has watched e for a while.
func watched(t *testing.T, e *editedIPVS) *Reader {
	l := lister{dial: func() (serviceLister, error) { return e, nil }}
	own := l
	r := &Reader{read: func() ([]Virtual, error) { return own.virtuals(true) }}
	ctx, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := r.watch(ctx, l); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(func() { stop(); wg.Wait() })
	time.Sleep(10 * time.Second)
	return r
}

// A new port is reported soon, and Services has it although it was read a moment ago.
func TestWatchFindsANewPort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := &editedIPVS{port: 80}
		r := watched(t, e)
		for _, c := range []struct {
			what   string
			before func()
		}{
			{"at rest", func() {}},
			{"after errors", func() {
				e.edit(func() { e.err = unix.ENOENT })
				time.Sleep(3 * ReadEvery)
				e.edit(func() { e.err = nil })
				time.Sleep(2 * ReadEvery)
			}},
		} {
			changed := r.Changed()
			c.before()
			select {
			case <-changed:
				t.Fatalf("%s: a change was reported, and there was none", c.what)
			case <-time.After(ReadEvery + time.Millisecond):
			}
			old, _ := r.Services()
			e.edit(func() { e.port++ })
			select {
			case <-changed:
			case <-time.After(watchEvery + editTime):
				t.Fatalf("%s: the change was not reported", c.what)
			}
			if all, err := r.Services(); err != nil || !slices.Equal(all[0].Ports, []uint16{old[0].Ports[0] + 1}) {
				t.Errorf("%s: %+v, %v", c.what, all, err)
			}
		}
	})
}

// However large the table is, watching it takes at most half a percent of the time.
func TestWatchSparesTheProcessor(t *testing.T) {
	for _, takes := range []time.Duration{100 * time.Microsecond, time.Millisecond, 100 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			e := &editedIPVS{takes: takes}
			watched(t, e)
			e.edit(func() { e.looks = 0 })
			const span = 10 * time.Minute
			time.Sleep(span)
			e.edit(func() {
				if part := float64(e.looks) * float64(takes) / float64(span); part > 0.0051 || e.looks == 0 {
					t.Errorf("%d looks of %v took %.2f %% of the time", e.looks, takes, 100*part)
				}
			})
		})
	}
}
