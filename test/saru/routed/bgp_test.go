package main

import (
	"net"
	"testing"

	"saru/internal/saru/api"
	"saru/test/need"
	"saru/test/testnet"
)

// listenForBGP stands in for a BGP daemon without a session.
func (n *node) listenForBGP() {
	var ln net.Listener
	n.must(inNamespace(n.ns, func() (err error) { ln, err = net.Listen("tcp", ":179"); return err }))
	n.Cleanup(func() { ln.Close() })
}

// With static routes or OSPF, an idle BGP daemon says nothing about the routes.
func TestDrainNeedsNoSessionOfOthersIfDirectorHasNone(t *testing.T) {
	need.Long(t)
	l := newRoutedLab(t, 2, "")
	l.startReady()
	d1 := l.nodes[0]
	l.routeTo(d1)
	stream := l.sendStream(1)
	for _, n := range l.nodes {
		n.listenForBGP()
	}
	d1.awaitRouted("d2 gets no packets", func(st *api.Status) bool { return st.Members[1].Route.IsUnrouted })
	stream.stop()
	if out, err := d1.saru("drain"); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}

// An operator who opens the metrics to a monitor expects no new port at a public address.
func TestFitIsClosedToClientsWithoutBalancer(t *testing.T) {
	need.Long(t)
	for name, shareKeys := range map[string]string{"BGP": "", "floating address": `prefer = ["d1"]`} {
		t.Run(name, func(t *testing.T) {
			l := newRoutedLab(t, 1, shareKeys)
			l.editConfig("[control]", "[control]\nmetrics = 'auto'")
			d1 := l.nodes[0]
			if shareKeys == "" {
				d1.listenForBGP()
			}
			l.startEach()
			l.routeTo(d1)
			testnet.Await(t, "the director's own address answers", func() bool { return l.askAsBalancer(d1.addr, "/fit") == 200 })
			testnet.Await(t, "the virtual address does not", func() bool { return l.askAsBalancer(routedVIP, "/fit") == 0 })
		})
	}
}
