package main

import (
	"net"
	"net/http"
	"sync/atomic"
	"testing"

	"saru/internal/saru/api"
	"saru/test/need"
)

// pageTracker is what 'saru init' offers.
const pageTracker = "[[track]]\ncommand = 'curl -fsk --noproxy localhost http://localhost:8080/'\ninterval = '2s'\nfall = 3\nrise = 3\n"

// pageHangs stands for no answer among the HTTP statuses.
const pageHangs = 0

func (n *node) servePage() (status *atomic.Int32) {
	status = new(atomic.Int32)
	status.Store(http.StatusOK)
	var ln net.Listener
	n.must(inNamespace(n.ns, func() (err error) {
		ln, err = net.Listen("tcp4", "127.0.0.1:8080")
		return err
	}))
	srv := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if code := status.Load(); code == pageHangs {
			<-r.Context().Done()
		} else {
			w.WriteHeader(int(code))
		}
	})}
	n.goUntilCleanup(func() { srv.Close() }, func() { srv.Serve(ln) })
	return status
}

func TestPageTrackerMovesClientsUnlessAllFail(t *testing.T) {
	need.Long(t)
	need.Packages(t, "curl")
	for name, failure := range map[string]int32{"hang": pageHangs, "502": http.StatusBadGateway} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newKeepLab(t, 2, "flood", "")
			l.editConfig("[timing]", pageTracker+"[timing]")
			d1, d2 := l.nodes[0], l.nodes[1]
			page1, page2 := d1.servePage(), d2.servePage()
			l.start()
			l.awaitBuckets("both serve", l.isEvenlyShared)
			awaitWithoutMove := func(state string) {
				l.eventually("the trackers are "+state, func() (lagging string) {
					for _, n := range l.nodes {
						st, err := n.status()
						l.must(err)
						if st.State != "ready" {
							t.Fatalf("%s is %s", n.name, st.State)
						}
						if st.Trackers[0].State != state {
							lagging = n.name
						}
					}
					return lagging
				})
			}
			page1.Store(failure)
			page2.Store(failure)
			awaitWithoutMove(api.TrackerFailing)
			page1.Store(http.StatusOK)
			page2.Store(http.StatusOK)
			awaitWithoutMove(api.TrackerPassing)
			page1.Store(failure)
			d2.awaitShare("has all clients", hasAllBuckets)
		})
	}
}

func TestOwnerStaysWhenPeerWithSameFailureStarts(t *testing.T) {
	need.Long(t)
	need.Packages(t, "curl")
	t.Parallel()
	l := newKeepLab(t, 2, "flood", "")
	l.editConfig("[timing]", pageTracker+"[timing]")
	d1, d2 := l.nodes[0], l.nodes[1]
	d1.servePage().Store(http.StatusBadGateway)
	page2 := d2.servePage()
	page2.Store(http.StatusBadGateway)
	isReady := func(st *api.Status) bool { return st.State == "ready" }
	d1.start()
	d1.await(isReady)
	d2.start()
	d2.await(func(st *api.Status) bool { return len(st.Trackers) > 0 && st.Trackers[0].FailedChecks >= 5 })
	d1.await(isReady)
	page2.Store(http.StatusOK)
	d2.awaitShare("has all clients", hasAllBuckets)
}
