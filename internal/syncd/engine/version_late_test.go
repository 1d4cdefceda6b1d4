package engine

import (
	"testing"
	"testing/synctest"
	"time"

	"saru/conntable"
	"saru/ipvs/usersync"
	"saru/test/fixture/sourcetest"
)

// Clients move between two directors that do not hear each other. The old owner's late
// announcements must not replace the new owner's state.
func TestLateAnnouncementIsNoNews(t *testing.T) {
	const remaining = 100 * time.Second
	// closed has it close before it went to the other director.
	closed := func(a *node, c conntable.Connection) conntable.Connection {
		closes(&c)
		a.kernel.With(func(k *sourcetest.Kernel) {
			k.Table[c.Key] = &sourcetest.Entry{Connection: c, Until: time.Now().Add(remaining), Synced: false}
		})
		return c
	}
	for name, tc := range map[string]struct {
		talks time.Duration // at the first one
		late  func(t *testing.T, a *node, c conntable.Connection)
	}{
		"a refresh that was held back":                {440 * time.Second, func(*testing.T, *node, conntable.Connection) {}},
		"a state that only the kernel's table showed": {0, func(_ *testing.T, a *node, c conntable.Connection) { closed(a, c) }},
		"an end that nothing reported":                {0, func(_ *testing.T, a *node, c conntable.Connection) { a.kernel.Vanish(c.Key) }},
		"an end that the module reported": {0, func(_ *testing.T, a *node, c conntable.Connection) {
			a.kernel.Vanish(c.Key)
			a.report(usersync.KindExpired, c)
		}},
		"a state that the module did not report": {0, func(t *testing.T, a *node, c conntable.Connection) {
			r := a.event(usersync.KindNone, closed(a, c))
			r.Remaining = remaining
			_, err := a.Reconcile(fakeTable{c.Key: *r}, false)
			must(t, err)
		}},
		"an end that the module did not report": {0, func(t *testing.T, a *node, c conntable.Connection) {
			a.kernel.Vanish(c.Key)
			_, err := a.Reconcile(fakeTable{}, false)
			must(t, err)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, b, network := twoNodes(t, 51)
				c := tcp(2, established, 900*time.Second) // to realA
				a.capture(c)
				for until := time.Now().Add(tc.talks); time.Now().Before(until); a.capture(c) {
					time.Sleep(10 * time.Second)
				}
				time.Sleep(maxInFlight + time.Second)
				network.SetCut(a.net, b.net, true)
				was := c
				c.Dest = realB // the client uses its port again
				b.capture(c)
				time.Sleep(10 * time.Second)
				tc.late(t, a, was)
				for range 6 {
					time.Sleep(10 * time.Second)
					b.capture(c)
				}
				network.SetCut(a.net, b.net, false)
				time.Sleep(10 * time.Second)
				for _, n := range []*node{a, b} {
					if e, ok := n.kernel.Entry(c.Key); !ok || e.Dest != realB || e.State != established {
						t.Errorf("%s: the kernel has %+v, %v; want a living connection to %v", n.node, e, ok, realB)
					}
				}
			})
		})
	}
}
