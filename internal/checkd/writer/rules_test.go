package writer

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"saru/health"
	"saru/ipvs"
	"saru/test/lib/fixture/writertest"
)

// A modelHost adds to the model of IPVS what netlink does not show.
type modelHost struct {
	writertest.Kernel
	on       map[string]bool
	readOnly bool
	// activeConns is the number of active connections that each server has.
	activeConns uint32
	flows       map[Flow]bool
	lastWeight  map[netip.AddrPort]uint32
	// flushed lists the servers that were deleted while sysctlExpireConnections was on.
	flushed []netip.AddrPort
}

func newModelHost() *modelHost {
	return &modelHost{on: map[string]bool{sysctlExpireConnections: true}, flows: map[Flow]bool{}, lastWeight: map[netip.AddrPort]uint32{}}
}

func (h *modelHost) Flows() (map[Flow]bool, error) { return h.flows, nil }

func (h *modelHost) SetSysctl(sysctl string, on bool) error {
	if h.readOnly {
		return errors.ErrUnsupported
	}
	h.on[sysctl] = on
	return nil
}

func (h *modelHost) Dests(s ipvs.Service) ([]ipvs.Dest, error) {
	dests, err := h.Kernel.Dests(s)
	for i := range dests {
		dests[i].Active = h.activeConns
		dests[i].Inactive = 1
	}
	return dests, err
}

func (h *modelHost) Apply(changes []ipvs.Change) (map[int]error, error) {
	for _, c := range changes {
		if c.Op == ipvs.AddDest || c.Op == ipvs.SetDest && c.Dest.Weight > 0 {
			h.lastWeight[c.Dest.Addr] = c.Dest.Weight
		} else if c.Op == ipvs.DeleteDest && h.on[sysctlExpireConnections] {
			h.flushed = append(h.flushed, c.Dest.Addr)
		}
	}
	return h.Kernel.Apply(changes)
}

// hashInput returns all that sh, dh and mh compute their tables from.
func (h *modelHost) hashInput() string {
	services, _ := h.Services()
	dests, _ := h.Dests(services[0])
	text := fmt.Sprint("flags ", services[0].Flags)
	for _, d := range dests {
		if services[0].Scheduler != "mh" {
			text += fmt.Sprintf(", %v=%d", d.Addr, d.Weight)
		} else if h.lastWeight[d.Addr] > 0 {
			text += fmt.Sprintf(", %v=%d/%d", d.Addr, d.Weight, h.lastWeight[d.Addr])
		}
	}
	return text
}

func serverAt(n int) health.Selector {
	return health.Selector{Server: netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 1, 0, byte(n)}), 0)}
}

// stateWithFailed returns a state in which the servers with these last bytes are down.
func stateWithFailed(servers ...int) *health.State {
	st := health.Assume(health.Up)
	for _, n := range servers {
		st.Forced[serverAt(n)] = health.Down
	}
	st.Drains = map[health.Selector]bool{}
	return st
}

// writeAndAudit writes an entry, and then audits it as checkd does until any move is due.
func writeAndAudit(t *testing.T, w *Writer, want *health.Entry, now *time.Time) {
	t.Helper()
	for range 2 {
		_, err := w.Set(want, *now)
		*now = now.Add(connFlushDuration)
		must(t, errors.Join(err, w.ReadServices(), w.ReadServers(want.ID, *now)))
	}
}

func TestServerOfWeightZeroIsDeletedIfItWouldStillGetClients(t *testing.T) {
	const tcp, udp, persistent = "listen='10.0.0.1:80';", "listen='10.0.0.1:80'; protocol='udp';", "persistent='1m';"
	for _, c := range []struct {
		keys, scene string
		// want is what becomes of the first of two servers.
		want string
	}{
		{tcp, "down", "stays"},
		{tcp + "quiesce=false", "down", "deleted flushed"},
		{tcp + "forward='nat'; quiesce=false", "down", "stays"},
		{tcp + "end_connections=true", "down", "deleted flushed"},
		{tcp + "end_connections=true; forward='nat'", "down", "deleted flushed"},
		{tcp + "end_connections=true", "drained", "stays"},
		{tcp + persistent + "forward='nat'", "down", "stays"},
		{tcp + persistent, "down", "stays"},
		{tcp + persistent, "drained", "stays"},
		{tcp + persistent, "drained down", "stays"},
		{tcp + "scheduler='sh'", "down", "stays flagged"},
		{tcp + "scheduler='mh'", "drained", "stays flagged"},
		{tcp + "scheduler='dh'", "drained", "deleted flushed"},
		{udp, "down", "deleted flushed"},
		{udp, "drained", "stays"},
		{udp + "one_packet=true", "down", "stays"},
		{"listen='10.0.0.1:80'; protocol='sctp'", "down", "deleted flushed"},
		{"mark=1", "down", "stays"},
		{"mark=1", "down flows", "deleted flushed"},
		{"mark=1", "drained flows", "stays"},
		{"mark=1; scheduler='sh'", "down", "deleted flushed"},
	} {
		h, st, now := newModelHost(), stateWithFailed(), epoch
		keys, w := "servers='10.1.0.1-2';"+c.keys, New(h)
		if strings.Contains(c.scene, "flows") {
			h.flows[Flow{Server: serverAt(1).Server.Addr()}] = true
		}
		writeAndAudit(t, w, healthyEntry(t, keys), &now)
		if strings.Contains(c.scene, "down") {
			st = stateWithFailed(1)
		}
		st.Drains[serverAt(1)] = strings.Contains(c.scene, "drained")
		want := entryInState(t, st, keys)
		writeAndAudit(t, w, want, &now)
		writeAndAudit(t, w, want, &now)
		have, _ := w.Service(want.ID)
		got := map[int]string{1: "deleted", 2: "stays"}[len(have.Servers)]
		if len(h.flushed) > 0 {
			got += " flushed"
		}
		if have.Flags != 0 {
			got += " flagged"
		}
		if got != c.want || !h.on[sysctlExpireConnections] || have.HasPendingChanges || have.DiffersFromLastWrite() {
			t.Errorf("%s, %s: %s, want %s; sysctls %v; %+v", c.keys, c.scene, got, c.want, h.on, have)
		}
		writeAndAudit(t, w, healthyEntry(t, keys), &now)
		expectInKernel(t, h, healthyEntry(t, keys))
	}
}

// One director goes through reloads, outages, drains, restarts and another program's table.
// After each step another one boots.
func TestHashTableDoesNotDependOnEarlierTables(t *testing.T) {
	for seed := range uint64(150) {
		random, h, now := rand.New(rand.NewPCG(seed, 0)), newModelHost(), epoch
		pick := func(choices ...string) string { return choices[random.IntN(len(choices))] }
		keys := fmt.Sprintf("scheduler='%s'; %s; quiesce=%s; %s; %s; fail_open=false;", pick("sh", "dh", "mh"),
			pick("listen='10.0.0.1:80'", "listen='10.0.0.1:80'; protocol='udp'", "mark=1"), pick("true", "false"),
			pick("", "persistent='1m'", "flags='flag-1'"), pick("", "fallback='10.1.0.4'", "fallback='10.1.0.4'; forward='nat'"))
		service := ToService(healthyEntry(t, keys).Virtual)
		foreign := []ipvs.Change{{Op: ipvs.AddService, Service: service}}
		for _, n := range random.Perm(7) {
			real := health.Real{Addr: netip.AddrPortFrom(serverAt(n+1).Server.Addr(), service.Addr.Port()), Weight: random.Uint32N(3)}
			foreign = append(foreign, ipvs.Change{Op: ipvs.AddDest, Service: service, Dest: toDest(real)})
		}
		h.Apply(foreign)
		var w *Writer
		for step := range 12 {
			servers, st := "", stateWithFailed(random.IntN(8), random.IntN(8))
			st.Drains[serverAt(random.IntN(12))] = true
			for _, n := range random.Perm(7)[:4+random.IntN(4)] {
				servers += fmt.Sprintf("'10.1.0.%d weight=%d',", n+1, random.IntN(4))
			}
			want := entryInState(t, st, keys+"servers=["+servers+"]")
			if w == nil || random.IntN(4) == 0 {
				w = New(h)
				must(t, errors.Join(w.ReadServices(), w.ReadServers(want.ID, now)))
			}
			h.flushed = nil
			writeAndAudit(t, w, want, &now)
			booted := newModelHost()
			writeAndAudit(t, New(booted), want, &now)
			if a, b := h.hashInput(), booted.hashInput(); a != b {
				t.Fatalf("seed %d, step %d: %s\nwith a history: %s\nafter a boot:   %s", seed, step, keys, a, b)
			}
			have, _ := w.Service(want.ID)
			if slices.ContainsFunc(h.flushed, func(a netip.AddrPort) bool { return have.findServer(a) != nil }) || !h.on[sysctlExpireConnections] {
				t.Fatalf("seed %d, step %d: flushed %v, which leaves %+v and %v", seed, step, h.flushed, have.Servers, h.on)
			}
		}
	}
}

func TestServersAreReorderedOnlyIfTheyKeepTheirConnections(t *testing.T) {
	const keys = "listen='10.0.0.1:80'; scheduler='sh'; quiesce=false; servers='10.1.0.1-3'"
	h, now := newModelHost(), epoch
	w := New(h)
	set := func(st *health.State, inOrder bool, wantErr error) {
		t.Helper()
		want := entryInState(t, st, keys)
		_, err := w.Set(want, now)
		if have, _ := w.Service(want.ID); !errors.Is(err, wantErr) || have.HasServersOutOfOrder() == inOrder || have.HasPendingChanges == inOrder {
			t.Fatalf("error %v, %+v", err, have)
		}
	}
	set(stateWithFailed(), true, nil)
	set(stateWithFailed(1), true, nil)
	set(stateWithFailed(), false, nil) // The kernel may still be dropping entries.
	now, h.readOnly = now.Add(connFlushDuration), true
	set(stateWithFailed(), false, errors.ErrUnsupported)
	h.readOnly = false
	set(stateWithFailed(), true, nil)
}

// A weightWatcher fails the test if two servers have a weight after any single change.
type weightWatcher struct {
	*modelHost
	t *testing.T
}

func (w weightWatcher) Apply(changes []ipvs.Change) (map[int]error, error) {
	for _, c := range changes {
		refused, _ := w.modelHost.Apply([]ipvs.Change{c})
		must(w.t, refused[0])
		dests, _ := w.Dests(c.Service)
		if dests = slices.DeleteFunc(dests, func(d ipvs.Dest) bool { return d.Weight == 0 }); len(dests) > 1 {
			w.t.Errorf("two servers get clients: %v", dests)
		}
	}
	return map[int]error{}, nil
}

func TestFormerPrimaryLosesItsConnectionsAtOnce(t *testing.T) {
	for _, keys := range []string{"", "forward='nat'", "persistent='1m'", "scheduler='mh'"} {
		h := newModelHost()
		w := New(weightWatcher{h, t})
		// The first server fails, then the second, then the first replaces the fallback and is removed.
		for i, step := range []struct {
			servers string
			failed  []int
		}{{"1-2", []int{2}}, {"1-2", []int{1}}, {"1-2", []int{1, 2}}, {"1-2", []int{2}}, {"2", nil}} {
			want := entryInState(t, stateWithFailed(step.failed...), fmt.Sprintf(
				"listen='10.0.0.1:80'; primary=true; servers='10.1.0.%s'; fallback='10.1.0.9'; check='c'; %s; [check.c]; ping={}", step.servers, keys))
			_, err := w.Set(want, epoch)
			must(t, err)
			if have, _ := w.Service(want.ID); len(have.Servers) != 1 || len(h.flushed) != i || !h.on[sysctlExpireConnections] {
				t.Errorf("%s, step %d: the kernel has %+v, and has dropped the entries of %v", keys, i, have.Servers, h.flushed)
			}
		}
	}
}

func TestFailedPrimaryWithoutSuccessorStaysInEveryKindOfService(t *testing.T) {
	for _, keys := range []string{"", "forward='nat'", "persistent='1m'", "scheduler='mh'", "scheduler='dh'", "protocol='sctp'", "end_connections=true"} {
		keys = "listen='10.0.0.1:80'; primary=true; servers='10.1.0.1-2'; check='c';" + keys + "; [check.c]; ping={}"
		h, now := newModelHost(), epoch
		w, before := New(h), entryInState(t, stateWithFailed(2), keys)
		writeAndAudit(t, w, before, &now)
		st := health.Assume(health.Down)
		st.FormerPrimaries = map[health.ServiceID]netip.AddrPort{before.ID: before.Rows[0].Addr}
		writeAndAudit(t, w, entryInState(t, st, keys), &now)
		have, _ := w.Service(before.ID)
		if s, stays := have.Server(before.Rows[0].Addr); !stays || s.Weight > 0 || len(have.Servers) > 1 || len(h.flushed) > 0 {
			t.Errorf("%s: the kernel has %+v, and has dropped the entries of %v", keys, have.Servers, h.flushed)
		}
	}
}
