package services

import (
	"context"
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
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
	mu sync.Mutex
	// port is the port of the service's real server.
	port uint16
	// digestTime is how long a digest takes.
	digestTime time.Duration
	err        error
	looks      int
}

func (e *editedIPVS) edit(f func()) {
	e.mu.Lock()
	defer e.mu.Unlock()
	f()
}

func (e *editedIPVS) digest() (sum uint32, err error) {
	var takes time.Duration
	e.edit(func() { sum, takes, err, e.looks = uint32(e.port), e.digestTime, e.err, e.looks+1 })
	time.Sleep(takes)
	return sum, err
}

func (e *editedIPVS) Services() ([]ipvs.Service, error) { return []ipvs.Service{{}}, nil }

func (e *editedIPVS) Dests(ipvs.Service) (all []ipvs.Dest, err error) {
	e.edit(func() {
		all = []ipvs.Dest{{Addr: netip.AddrPortFrom(netip.IPv4Unspecified(), e.port), Forward: conntable.FlagFwdMasq}}
	})
	return all, nil
}

func (e *editedIPVS) Close() error { return nil }

// startWatching returns a reader that has watched e for a while.
func startWatching(t *testing.T, e *editedIPVS) *Reader {
	r := &Reader{readServices: func() ([]VirtualService, error) { return (&Lister{ipvs: e}).listVirtualServices(true) }}
	ctx, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { r.watch(ctx, e.digest) })
	t.Cleanup(func() { stop(); wg.Wait() })
	time.Sleep(10 * time.Second)
	return r
}

// A new port is reported soon, and Services has it although it was read a moment ago.
func TestWatchDetectsNewRealServerPort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := &editedIPVS{port: 80}
		r := startWatching(t, e)
		for _, c := range []struct {
			what   string
			before func()
		}{
			{"at rest", func() {}},
			{"after errors", func() {
				e.edit(func() { e.err = unix.ENOENT })
				time.Sleep(3 * ReadInterval)
				e.edit(func() { e.err = nil })
				time.Sleep(2 * ReadInterval)
			}},
		} {
			changed := r.Changed()
			c.before()
			select {
			case <-changed:
				t.Fatalf("%s: a change was reported, and there was none", c.what)
			case <-time.After(ReadInterval + time.Millisecond):
			}
			old, _ := r.Services()
			e.edit(func() { e.port++ })
			select {
			case <-changed:
			case <-time.After(minWatchInterval + serviceEditSettleTime):
				t.Fatalf("%s: the change was not reported", c.what)
			}
			if all, err := r.Services(); err != nil || !slices.Equal(all[0].RealServerPorts, []uint16{old[0].RealServerPorts[0] + 1}) {
				t.Errorf("%s: %+v, %v", c.what, all, err)
			}
		}
	})
}

// However large the table is, watching it takes at most half a percent of the time.
func TestWatchUsesLittleProcessorTime(t *testing.T) {
	for _, takes := range []time.Duration{100 * time.Microsecond, time.Millisecond, 100 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			e := &editedIPVS{digestTime: takes}
			startWatching(t, e)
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

// Traffic and weights do not change the digest. Everything that can change a division does.
func TestTableDigestIgnoresTrafficAndWeights(t *testing.T) {
	const table = `IP Virtual Server version 1.2.1 (size=4096)
Prot LocalAddress:Port Scheduler Flags
  -> RemoteAddress:Port Forward Weight ActiveConn InActConn
TCP  0A090064:0050 rr  persistent 15000 FFFFFF00
  -> 0A090015:8080      Masq    1      20         3
FWM  00000007 rr
`
	p := &procIPVSFile{path: filepath.Join(t.TempDir(), "ip_vs")}
	digest := func(text string) uint32 {
		written := os.WriteFile(p.path, []byte(text), 0o600)
		sum, err := p.digest()
		if err := errors.Join(written, err); err != nil {
			t.Fatal(err)
		}
		return sum
	}
	for _, c := range []struct {
		old, is string
		changes bool
	}{
		{"1      20         3", "0      1999       40", false},
		{":8080", ":8081", true},
		{"Masq ", "Route", true},
		{"FFFFFF00", "FFFFF800", true},
		{"00000007", "00000008", true},
	} {
		if got := digest(table) != digest(strings.Replace(table, c.old, c.is, 1)); got != c.changes {
			t.Errorf("%q to %q is a change: %v, want %v", c.old, c.is, got, c.changes)
		}
	}
}
