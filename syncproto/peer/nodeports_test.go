package peer

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"saru/syncproto/peer/peertest"
)

func TestServicesOnEachNodesOwnAddressAreNoDifference(t *testing.T) {
	for name, c := range map[string]struct {
		// PEER stands for the address of d2.
		ours, theirs, want []string
	}{
		"node ports": {
			ours:   []string{"10.1.0.2:30080/tcp", "10.1.0.2:30080/tcp to 10.244.0.5:80", "[2001:db8::2]:30080/tcp", "10.9.0.100:30080/tcp"},
			theirs: []string{"PEER:30080/tcp", "PEER:30080/tcp to 10.244.0.5:80", "10.9.0.100:80/tcp"},
			want:   []string{"10.9.0.100:80/tcp: only on d2"},
		},
		"another port": {ours: []string{"10.1.0.2:80/tcp"}, theirs: []string{"PEER:80/tcp"}},
		"a mistyped address": {
			ours: []string{"10.9.0.100:80/tcp"}, theirs: []string{"10.9.0.110:80/tcp"},
			want: []string{"10.9.0.100:80/tcp: only here", "10.9.0.110:80/tcp: only on d2"},
		},
		"a mistyped address on a high port": {
			ours: []string{"10.9.0.100:30080/tcp"}, theirs: []string{"10.9.0.110:30080/tcp"},
			want: []string{"10.9.0.100:30080/tcp: only here", "10.9.0.110:30080/tcp: only on d2"},
		},
		"a missing service on a high port": {
			ours: []string{"10.9.0.100:30080/tcp"}, theirs: []string{"fwmark 5"},
			want: []string{"10.9.0.100:30080/tcp: only here", "fwmark 5: only on d2"},
		},
		"a missing server on the same port": {
			ours:   []string{"10.1.0.2:30080/tcp", "10.9.0.100:30080/tcp", "10.9.0.100:30080/tcp to 10.9.0.21:30080"},
			theirs: []string{"PEER:30080/tcp", "10.9.0.100:30080/tcp"},
			want:   []string{"10.9.0.100:30080/tcp to 10.9.0.21:30080: only here"},
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			network := peertest.New(1)
			keys := parseKeys(t, keyA)
			a, _ := newTestSession(t, keys, "d1", network.Node(1))
			b, _ := newTestSession(t, keys, "d2", network.Node(2))
			runAll(t, a)
			runAll(t, b)
			time.Sleep(5 * time.Second)
			peerAddr, _, _ := strings.Cut(a.Peers()[0].Addr, ":")
			for s, names := range map[*Session][]string{a: c.ours, b: c.theirs} {
				var items []ServiceItem
				for _, name := range names {
					items = append(items, ServiceItem{Name: strings.Replace(name, "PEER", peerAddr, 1)})
				}
				s.SetServices(items)
			}
			time.Sleep(20 * time.Second)
			if got := driftOf(t, a); !reflect.DeepEqual(got, c.want) {
				t.Errorf("%s: the differences are %q, want %q", name, got, c.want)
			}
		})
	}
}

// The node ports come first by name, and are more than a report holds.
func TestManyNodePortsHideNoLackingService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := peertest.New(2)
		keys := parseKeys(t, keyA)
		a, _ := newTestSession(t, keys, "d1", network.Node(1))
		b, _ := newTestSession(t, keys, "d2", network.Node(2))
		runAll(t, a)
		runAll(t, b)
		time.Sleep(5 * time.Second)
		nodePortsOf := func(node PeerStatus) (items []ServiceItem) {
			addr, _, _ := strings.Cut(node.Addr, ":")
			for i := range maxReportedServiceDifferences {
				items = append(items, ServiceItem{Name: fmt.Sprintf("%s:%d/tcp", addr, firstNodePort+i)})
			}
			return items
		}
		const lacking = "203.0.113.100:80/tcp"
		a.SetServices(nodePortsOf(b.Peers()[0]))
		b.SetServices(append(nodePortsOf(a.Peers()[0]), ServiceItem{Name: lacking}))
		time.Sleep(20 * time.Second)
		if got, want := driftOf(t, a), []string{lacking + ": only on d2"}; !slices.Equal(got, want) {
			t.Fatalf("the differences are %q, want %q", got, want)
		}
		if got := a.Peers()[0].OnlyThere; !slices.Contains(got, lacking) {
			t.Errorf("saru is not told of %s, only of %q", lacking, got)
		}
	})
}
