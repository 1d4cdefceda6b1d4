//go:build released

package peer

import (
	"context"
	"log/slog"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"saru/conntable"
	"saru/syncproto/peer/peertest"
	"saru/test/lib/released"
	oldtable "saru/test/lib/released/newest/conntable"
	oldseal "saru/test/lib/released/newest/inner/seal"
	old "saru/test/lib/released/newest/syncproto/peer"
)

// anySession is a Session of any version.
type anySession interface {
	Run(ctx context.Context) error
	Joined() <-chan struct{}
	SetSynced(synced bool)
	CatchUp(ctx context.Context, name string) error
	Drops(yield func(why string, n uint64))
}

// A mirror is a session and the table that it keeps equal.
type mirror struct {
	anySession
	// add stores a record under a new version, and announces it if announce is set.
	add          func(r conntable.Record, announce bool)
	countRecords func() int
	// port is the last client's port.
	port uint16
}

func newTodaysMirror(t *testing.T, transport Transport, name string) *mirror {
	table, clock := conntable.New(1<<16), conntable.NewClock(conntable.NodeIDOf(name))
	s := NewSession(Config{
		Node: name, Keys: parseKeys(t, keyA), Clock: clock, Transport: transport, Log: slog.New(slog.DiscardHandler),
		Ranked: table.RankedCursor, Walk: table.Walk, Len: table.Len,
		Deliver: func(recs []conntable.Record) {
			for i := range recs {
				table.Apply(&recs[i], conntable.ToKernel)
			}
		},
	})
	add := func(r conntable.Record, announce bool) {
		r.Version = clock.Next()
		table.Apply(&r, conntable.ToKernel)
		if announce {
			s.Send([]conntable.Record{r})
		}
	}
	return &mirror{anySession: s, add: add, countRecords: table.Len}
}

func newReleasedMirror(t *testing.T, transport Transport, name string) *mirror {
	keys, err := oldseal.ParseKeyring([]byte(keyA))
	if err != nil {
		t.Fatal(err)
	}
	table, clock := oldtable.New(1<<16), oldtable.NewClock(oldtable.NodeIDOf(name))
	s := old.NewSession(old.Config{
		Node: name, Keys: keys, Clock: clock, Transport: transport, Log: slog.New(slog.DiscardHandler),
		Ranked: table.RankedCursor, Walk: table.Walk, Len: table.Len,
		Deliver: func(recs []oldtable.Record) {
			for i := range recs {
				table.Apply(&recs[i], oldtable.ToKernel)
			}
		},
	})
	add := func(todays conntable.Record, announce bool) {
		r := released.Convert[oldtable.Record](todays)
		r.Version = clock.Next()
		table.Apply(&r, oldtable.ToKernel)
		if announce {
			s.Send([]oldtable.Record{r})
		}
	}
	return &mirror{anySession: s, add: add, countRecords: table.Len}
}

// addConnections adds n new connections to the table, and announces them if announce is set.
func (m *mirror) addConnections(n int, client string, announce bool) {
	for range n {
		r := newRecord("10.1.0.1:1", 1)
		m.port++
		r.Client = netip.AddrPortFrom(netip.MustParseAddr(client), m.port)
		m.add(r, announce)
	}
}

// A joiner gets the whole table from a node of the other version. Then each gets the other's
// announcements, although a third of all datagrams is lost.
func TestMixedVersions(t *testing.T) {
	newMirror := map[string]func(*testing.T, Transport, string) *mirror{"released": newReleasedMirror, "today": newTodaysMirror}
	for _, versions := range [][2]string{{"released", "today"}, {"today", "released"}} {
		synctest.Test(t, func(t *testing.T) {
			network := peertest.New(1)
			first, second := newMirror[versions[0]](t, network.Node(1), "d1"), newMirror[versions[1]](t, network.Node(2), "d2")
			ctx, cancel := context.WithCancel(t.Context())
			ended := make(chan error, 2)
			go func() { ended <- first.Run(ctx) }()
			<-first.Joined()
			first.SetSynced(true)
			first.addConnections(3000, "10.1.0.1", false)

			go func() { ended <- second.Run(ctx) }()
			<-second.Joined()
			second.SetSynced(true)
			if n := second.countRecords(); n != 3000 {
				t.Errorf("%v: the joiner has %d connections, want 3000", versions, n)
			}

			// The release cannot open what today's node seals before it hears the release.
			dropsOfStart := map[*mirror]uint64{}
			old := map[string]*mirror{versions[0]: first, versions[1]: second}["released"]
			old.Drops(func(why string, n uint64) {
				if why == "seal_version" {
					dropsOfStart[old] = n
				}
			})

			network.SetLoss(0.3)
			for range 10 {
				first.addConnections(20, "10.1.0.2", true)
				second.addConnections(20, "10.1.0.3", true)
				time.Sleep(10 * time.Millisecond)
			}
			if err := first.CatchUp(ctx, "d2"); err != nil {
				t.Error(err)
			}
			if err := second.CatchUp(ctx, "d1"); err != nil {
				t.Error(err)
			}
			for _, m := range []*mirror{first, second} {
				if n := m.countRecords(); n != 3400 {
					t.Errorf("%v: %d connections, want 3400", versions, n)
				}
				m.Drops(func(why string, n uint64) {
					switch why {
					case "version", "type", "malformed", "bad_records", "forged", "unknown_key":
						if n > 0 {
							t.Errorf("%v: %d dropped: %s", versions, n, why)
						}
					case "seal_version":
						if n > dropsOfStart[m] {
							t.Errorf("%v: %d dropped after the join: %s", versions, n-dropsOfStart[m], why)
						}
					}
				})
			}
			cancel()
			for range 2 {
				if err := <-ended; err != nil {
					t.Error(err)
				}
			}
		})
	}
}
