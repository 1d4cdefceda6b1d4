package engine

import (
	"context"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"saru/conntable"
	"saru/internal/daemon/metrics"
	"saru/internal/syncd/settings"
	"saru/internal/syncd/source"
	"saru/syncproto/legacy"
	"saru/syncproto/peer"
	"saru/syncproto/peer/peertest"
	"saru/test/lib/fixture/sourcetest"
)

// A fakeLegacyLink stands in for the legacy directors, and keeps every record that is sent to
// them.
type fakeLegacyLink struct {
	mu    sync.Mutex
	sent  map[conntable.Key][]conntable.Connection
	ready chan struct{}
}

func (l *fakeLegacyLink) Run(ctx context.Context) error { close(l.ready); <-ctx.Done(); return nil }

func (l *fakeLegacyLink) Open() error { return nil }

func (l *fakeLegacyLink) Close() error { return nil }

// A noLegacyMark is never set.
type noLegacyMark struct{}

func (noLegacyMark) IsSet() bool { return false }

func (noLegacyMark) Set() error { return nil }

func (noLegacyMark) String() string { return "" }

func (l *fakeLegacyLink) Stats() legacy.Stats { return legacy.Stats{} }

func (l *fakeLegacyLink) Send(conns []conntable.Connection) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range conns {
		l.sent[c.Key] = append(l.sent[c.Key], c)
	}
	return len(conns), nil
}

// sentFor returns the records that were sent for a connection.
func (l *fakeLegacyLink) sentFor(c conntable.Connection) []conntable.Connection {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.sent[c.Key]
}

// startBridged starts an engine that speaks with legacy directors, for a
// service with the real servers realA and realB.
func startBridged(t *testing.T, network *peertest.Network, i int, k *sourcetest.Kernel) (*node, *LegacyBridge, *fakeLegacyLink) {
	t.Helper()
	return startBridgedWithLimit(t, network, i, k, 0)
}

// startBridgedWithLimit is startBridged with a mirror of at most limit entries.
func startBridgedWithLimit(t *testing.T, network *peertest.Network, i int, k *sourcetest.Kernel, limit int) (*node, *LegacyBridge, *fakeLegacyLink) {
	t.Helper()
	for _, r := range []netip.AddrPort{realA, realB} {
		k.Targets[source.Target{Virtual: vip, Protocol: 6, Dest: r}] = struct{}{}
	}
	n := &node{kernel: k, net: network.Node(i)}
	n.Engine = New(Config{NodeName: fmt.Sprintf("d%d", i), Keys: testKeys, Transport: n.net, Log: slog.New(slog.DiscardHandler), MaxEntries: limit})
	n.SetKernel(k)
	b := NewLegacyBridge(n.Engine, settings.Legacy{Interface: "eth0", SyncID: 7, ResendInterval: time.Minute})
	link := &fakeLegacyLink{sent: map[conntable.Key][]conntable.Connection{}, ready: make(chan struct{})}
	if err := b.SetLink(link, noLegacyMark{}); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 2)
	go func() { done <- n.Run(ctx) }()
	go func() { done <- b.Run(ctx) }()
	n.stop = sync.OnceFunc(func() {
		cancel()
		for range 2 {
			if err := <-done; err != nil {
				t.Errorf("%s: %v", n.nodeName, err)
			}
		}
	})
	t.Cleanup(n.stop)
	return n, b, link
}

// The bridge is ready when its link is, but does not wait for a long startup scan.
func TestLegacyBridgeIsReadyDuringLongStartupScan(t *testing.T) {
	for name, slices := range map[string]int{"a short table": 1, "a long table": 20} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				k := sourcetest.New()
				k.SliceDelay = time.Second
				for i := range slices * sourcetest.SliceLen {
					k.Preexisting = append(k.Preexisting, tcp(i, established, 900*time.Second))
				}
				_, bridge, link := startBridged(t, peertest.New(1), 1, k)
				time.Sleep(maxStartupWait + time.Second/2)
				if long := slices > 1; !isClosed(bridge.Ready()) || isClosed(link.ready) == long {
					t.Errorf("ready %v, heard %v; want true, %v", isClosed(bridge.Ready()), isClosed(link.ready), !long)
				}
				time.Sleep(time.Duration(slices) * k.SliceDelay)
				if !isClosed(link.ready) {
					t.Error("never heard")
				}
			})
		})
	}
}

func isClosed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

// Legacy records leave a tenth of the mirror free, tombstones included.
func TestLegacyRecordsCannotFillTheMirror(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, bridge, _ := startBridgedWithLimit(t, peertest.New(1), 1, sourcetest.New(), 10_000)
		time.Sleep(3 * time.Second)
		for i := range 9000 {
			c := conntable.Record{Connection: tcp(i, established, 900*time.Second), Version: n.clock.Next(), Deleted: i%2 == 0}
			c.Remaining = c.Timeout
			n.mirror.Apply(&c, 0)
		}
		c := tcp(9000, established, 900*time.Second)
		bridge.Receive(&c)
		if st := n.Status().Legacy; st.RecordsMerged != 0 || st.DropsByReason["full"] != 1 {
			t.Errorf("with 9,000 of 10,000 places taken: %+v", st)
		}
	})
}

func TestLegacyRecordReachesAllKernels(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := peertest.New(1)
		a, bridge, link := startBridged(t, network, 1, sourcetest.New())
		b := startNode(t, network, 2, sourcetest.New())
		time.Sleep(3 * time.Second)
		c := tcp(1, established, 900*time.Second)
		heard := c
		heard.Flags |= conntable.FlagSync
		bridge.Receive(&heard)
		time.Sleep(20 * time.Millisecond)
		for _, n := range []*node{a, b} {
			if got, ok := n.kernel.LastInjected(c.Key); !ok || got.State != established || got.Dest != c.Dest || got.Timeout != 900*time.Second || got.Flags != c.Flags {
				t.Errorf("%s's kernel has %+v, %v", n.nodeName, got, ok)
			}
		}
		// A legacy director may repeat the record for each packet. That is not passed on.
		for range 100 {
			bridge.Receive(&heard)
		}
		time.Sleep(20 * time.Millisecond)
		if d, r := a.peerSession.Sent(); r != 1 {
			t.Errorf("the peers were told %d records in %d datagrams, want 1", r, d)
		}
		// A later repetition extends the deadline.
		time.Sleep(60 * time.Second)
		bridge.Receive(&heard)
		time.Sleep(20 * time.Millisecond)
		var r conntable.Record
		if !b.mirror.Lookup(c.Key, &r) || r.Remaining < 899*time.Second {
			t.Errorf("b has it for %v more, want 900 s", r.Remaining)
		}
		heard.State, heard.Timeout = finWait, 120*time.Second
		bridge.Receive(&heard)
		time.Sleep(time.Minute + 20*time.Millisecond)
		if got, _ := b.kernel.LastInjected(c.Key); got.State != finWait {
			t.Errorf("b's kernel has state %d, want %d", got.State, finWait)
		}
		if told := link.sentFor(c); len(told) != 0 {
			t.Errorf("legacy directors were told what they said: %+v", told)
		}
		if st := a.Status().Legacy; st.RecordsMerged != 3 || st.DropsByReason["known"] != 100 {
			t.Errorf("%+v", st)
		}
	})
}

// A legacy record may be seconds old, so it does not overwrite a recent local update.
func TestLegacyRecordDoesNotOverwriteRecentUpdate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, bridge, _ := startBridged(t, peertest.New(2), 1, sourcetest.New())
		time.Sleep(3 * time.Second)
		c := tcp(1, finWait, 120*time.Second)
		a.capture(c)
		time.Sleep(2 * time.Second)
		old := tcp(1, established, 900*time.Second)
		bridge.Receive(&old)
		time.Sleep(20 * time.Millisecond)
		var r conntable.Record
		if !a.mirror.Lookup(c.Key, &r) || r.State != finWait || a.kernel.Injections() != 0 {
			t.Errorf("mirror has state %d, the kernel was told %d records", r.State, a.kernel.Injections())
		}
		if st := a.Status().Legacy; st.DropsByReason["older"] != 1 {
			t.Errorf("%+v", st)
		}
		// Later the same record wins, as if the connection had moved to the legacy director.
		time.Sleep(2 * time.Second)
		bridge.Receive(&old)
		time.Sleep(20 * time.Millisecond)
		if got, ok := a.kernel.LastInjected(c.Key); !ok || got.State != established {
			t.Errorf("the kernel has %+v, %v", got, ok)
		}
		// The connection moves back to this director.
		c.State = 7
		a.capture(c)
		bridge.Receive(&old)
		time.Sleep(20 * time.Millisecond)
		if !a.mirror.Lookup(c.Key, &r) || r.State != 7 || r.Version.Node != a.selfID {
			t.Errorf("mirror has %+v", r)
		}
	})
}

// Equal tables have equal digests while legacy records arrive.
func TestDigestsStayEqualWhileLegacyRecordsArrive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := peertest.New(4)
		a, bridge, _ := startBridged(t, network, 1, sourcetest.New())
		b := startNode(t, network, 2, sourcetest.New())
		time.Sleep(10 * time.Second)
		// The loop receives 1,000 records a second.
		for i := range 20_000 {
			c := tcp(i, established, 900*time.Second)
			bridge.Receive(&c)
			if time.Sleep(time.Millisecond); i%200 > 0 {
				continue
			}
			for _, p := range []peer.PeerStatus{a.peerStatus(t, "d2"), b.peerStatus(t, "d1")} {
				if p.DigestEqual == nil || !*p.DigestEqual || p.Repairs > 0 {
					t.Fatalf("after %d words: %+v", i, p)
				}
			}
		}
		time.Sleep(time.Second)
		if n := b.mirror.Len(); n != 20_000 {
			t.Errorf("the peer has %d connections", n)
		}
	})
}

// Legacy records for unknown services or real servers are refused.
func TestLegacyRecordsOfUnknownServicesAreRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := sourcetest.New()
		k.Targets[source.Target{FWMark: 5, Protocol: 6, Dest: realA}] = struct{}{}
		a, bridge, _ := startBridged(t, peertest.New(3), 1, k)
		time.Sleep(3 * time.Second)
		other := netip.MustParseAddrPort("10.66.0.1:80")
		client := 0
		for name, x := range map[string]struct {
			change func(*conntable.Connection)
			taken  bool
		}{
			"real server":    {func(c *conntable.Connection) { c.Dest = other }, false},
			"virtual IP":     {func(c *conntable.Connection) { c.Virtual = other }, false},
			"mark":           {func(c *conntable.Connection) { c.Virtual = other; c.FWMark = 6 }, false},
			"method":         {func(c *conntable.Connection) { c.Flags |= 7 }, false},
			"marked service": {func(c *conntable.Connection) { c.Virtual = other; c.FWMark = 5 }, true},
			"marked template": {func(c *conntable.Connection) {
				c.Protocol, c.Template, c.State = 0, true, 0
				c.Virtual = netip.MustParseAddrPort("0.0.0.5:0")
				c.Flags |= conntable.FlagTemplate
			}, true},
			"data connection": {func(c *conntable.Connection) { c.Virtual = netip.AddrPortFrom(vip.Addr(), 20) }, true},
		} {
			client += 2
			c := tcp(client, established, 900*time.Second)
			x.change(&c)
			bridge.Receive(&c)
			var r conntable.Record
			if got := a.mirror.Lookup(c.Key, &r); got != x.taken {
				t.Errorf("%s: taken %v, want %v", name, got, x.taken)
			}
		}
		long := tcp(4, established, 1<<31*time.Second)
		bridge.Receive(&long)
		var r conntable.Record
		if !a.mirror.Lookup(long.Key, &r) || r.Remaining > legacyMaxTimeout {
			t.Errorf("a life of %v was believed", r.Remaining)
		}
		untold := tcp(6, finWait, 0)
		bridge.Receive(&untold)
		if !a.mirror.Lookup(untold.Key, &r) || r.Timeout != 120*time.Second {
			t.Errorf("timeout %v where none was told, want the kernel's 120 s", r.Timeout)
		}
	})
}

// A legacy record does not overwrite a connection that this director owns.
func TestLegacyRecordDoesNotOverwriteOwnedConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, bridge, _ := startBridged(t, peertest.New(6), 1, sourcetest.New())
		stop := a.simulateSaru(t, true)
		defer stop()
		time.Sleep(time.Minute)
		c := tcp(1, established, 900*time.Second)
		a.capture(c)
		// This is longer than legacyLag.
		time.Sleep(10 * time.Second)
		c.State, c.Timeout = finWait, 120*time.Second
		bridge.Receive(&c)
		time.Sleep(20 * time.Millisecond)
		var r conntable.Record
		if !a.mirror.Lookup(c.Key, &r) || r.State != established || a.kernel.Injections() != 0 {
			t.Errorf("mirror has state %d, the kernel was told %d records", r.State, a.kernel.Injections())
		}
		if st := a.Status().Legacy; st.DropsByReason["served_here"] != 1 {
			t.Errorf("%+v", st)
		}
	})
}

func TestOwnConnectionsAreSentToLegacyDirectors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := peertest.New(4)
		k := sourcetest.New()
		own, synced := tcp(1, established, 900*time.Second), tcp(2, established, 900*time.Second)
		k.Preexisting = []conntable.Connection{own, synced}
		k.PreexistingSynced = map[conntable.Key]bool{synced.Key: true}
		a, _, link := startBridged(t, network, 1, k)
		b := startNode(t, network, 2, sourcetest.New())
		time.Sleep(3 * time.Second)
		if len(link.sentFor(own)) != 1 || len(link.sentFor(synced)) != 0 {
			t.Errorf("at start: told %d times of a connection of ours, %d times of one that came by sync; want 1 and 0", len(link.sentFor(own)), len(link.sentFor(synced)))
		}
		c, theirs, gone := tcp(3, established, 900*time.Second), tcp(4, established, 900*time.Second), tcp(5, established, 900*time.Second)
		a.capture(c)
		a.capture(gone)
		b.capture(theirs)
		time.Sleep(20 * time.Millisecond)
		if told := link.sentFor(c); len(told) != 1 || told[0].State != established || told[0].Timeout != 900*time.Second {
			t.Errorf("told %+v of a new connection", told)
		}
		k.RemoveSilently(gone.Key)
		a.enqueue(a.mirror.Delete(gone.Key, a.clock.Next(), a.localUpdateQueues()))
		time.Sleep(20 * time.Millisecond)
		if told := link.sentFor(gone); len(told) != 2 || told[1].State != source.TCPClose || told[1].Timeout != time.Second {
			t.Errorf("told %+v of a connection that is gone", told)
		}
		// This director's connections are sent again periodically, with no more than their
		// remaining time, until half of their timeout is over.
		for i := range 5 {
			time.Sleep(time.Minute)
			told := link.sentFor(c)
			if len(told) != i+2 || told[len(told)-1].Timeout > (900-time.Duration(i)*60)*time.Second {
				t.Fatalf("after %d minutes: told %+v", i+1, told)
			}
		}
		time.Sleep(8 * time.Minute)
		if told := link.sentFor(c); len(told) > 9 || told[len(told)-1].Timeout < 449*time.Second {
			t.Errorf("after 13 minutes of silence: told %d times, with %v at last", len(told), told[len(told)-1].Timeout)
		}
		if len(link.sentFor(theirs)) != 0 {
			t.Error("told of a connection that the peer has to tell")
		}
		if len(link.sentFor(gone)) != 2 {
			t.Errorf("told %d times of a connection that is gone", len(link.sentFor(gone)))
		}
		t300 := template("10.1.0.7", realB)
		a.capture(t300)
		time.Sleep(10 * time.Minute)
		if told := link.sentFor(t300); len(told) < 2 || len(told) > 4 {
			t.Errorf("a template of 300 s was told %d times; want some, in the first half of its life", len(told))
		}
	})
}

func TestLegacyCountsAppearInStatusAndMetrics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, bridge, _ := startBridged(t, peertest.New(5), 1, sourcetest.New())
		time.Sleep(3 * time.Second)
		c := tcp(1, established, 900*time.Second)
		c.Dest = netip.MustParseAddrPort("10.66.0.1:80")
		bridge.Receive(&c)
		var text strings.Builder
		st := a.Status()
		must(t, st.Print(&text))
		if !strings.Contains(text.String(), "legacy       on eth0, syncid 7") || !strings.Contains(text.String(), "not taken: unknown_service 1") {
			t.Errorf("status:\n%s", text.String())
		}
		w := httptest.NewRecorder()
		metrics.Handler("syncd", a.Scrape).ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
		for _, want := range []string{"\nsyncd_legacy_up 1\n", `syncd_legacy_drops_total{reason="unknown_service"} 1`} {
			if !strings.Contains(w.Body.String(), want) {
				t.Errorf("metrics lack %q", want)
			}
		}
	})
}
