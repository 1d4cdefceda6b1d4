//go:build released

package core

import (
	"bytes"
	"fmt"
	"net/netip"
	"testing"
	"time"

	"saru/health"
	"saru/test/lib/released"
	oldhealth "saru/test/lib/released/newest/health"
	oldcore "saru/test/lib/released/newest/inner/checkd/cluster/core"
)

// downgrade replaces d's Core by one of the newest release.
func (w *world) downgrade(d *director) (old *oldcore.Core) {
	d.Core = nil
	call := func(in time.Duration, do func(now time.Time)) { w.after(in, func() { do(w.clock(d)) }) }
	check := func(p *oldhealth.TargetCheck, requested bool) {
		r := oldcore.CheckResult{CheckID: p.ID, Status: oldhealth.Up, StartedAt: w.clock(d), WasRunOnDemand: requested, DidServerAnswer: true}
		if w.dead[p.Target] || d.misses != nil && d.misses(p.Target) {
			r.Status = oldhealth.Down
		}
		call(time.Millisecond, func(now time.Time) { old.ReportResult(&r, now) })
	}
	old = oldcore.New(oldcore.Options{
		Name: d.addr.String(), Addr: d.addr, Incarnation: w.Uint64() | 1,
		Send:        func(to netip.AddrPort, b []byte) { w.transmit(d, w.directors[to.Addr().As4()[3]], bytes.Clone(b)) },
		RunCheckNow: func(p *oldhealth.TargetCheck) { check(p, true) },
	}, w.clock(d))
	config := released.Convert[*oldhealth.Config](d.config, new(oldhealth.Plain))
	old.Configure(config, oldcore.IdentifyConfig(config), nil, w.clock(d))
	var all []netip.AddrPort
	for _, other := range w.directors {
		all = append(all, other.addr)
	}
	old.SetPeerAddrs(all)

	w.onDatagram = func(from, to *director, datagram []byte) {
		if to == d {
			call(time.Millisecond, func(now time.Time) { old.Receive(from.addr, datagram, now) })
		}
	}
	var tick, round func(now time.Time)
	tick = func(now time.Time) {
		old.Tick(now)
		old.TakeEvents()
		call(10*time.Millisecond, tick)
	}
	round = func(time.Time) {
		for _, duty := range old.ScheduledChecks() {
			check(duty.TargetCheck, false)
		}
		call(connectCheck.Interval, round)
	}
	call(0, tick)
	call(w.randomDuration(connectCheck.Interval), round)
	return old
}

// Directors of both versions vote together, and share orders and the addresses of names.
func TestMixedVersions(t *testing.T) {
	w := newWorld(t, 1, 2, boundFarm(1, 3))
	today, other := w.directors[0], w.directors[1]
	old := w.downgrade(other)
	expect := func(todays, olds string) {
		t.Helper()
		weights := func(table oldhealth.Table) string {
			var all []uint32
			for _, row := range table[0].Rows {
				all = append(all, row.Weight)
			}
			return fmt.Sprint(all)
		}
		w.runUntil(10*second, todays+" here, and "+olds+" on the released director", func() bool {
			return today.weights() == todays && weights(old.Table(w.clock(other))) == olds
		})
	}
	today.SetLeavingServers([]LeavingServer{{today.config.Services[0].ID, health.Real{Addr: server(0, 7)}, w.clock(today)}})
	w.run(5 * second)
	if drops := old.Status().DropsByReason; drops["malformed"] > 0 {
		t.Errorf("the released director has dropped %v", drops)
	}
	leaving := []LeavingServer{{today.config.Services[0].ID, health.Real{Addr: server(0, 8)}, w.clock(other)}}
	old.SetLeavingServers(released.Convert[[]oldcore.LeavingServer](leaving))
	w.runUntil(5*second, "each knows the other's leaving server", func() bool {
		here := today.ServersLeavingOnPeers()
		there := old.ServersLeavingOnPeers()
		return len(here) == 1 && here[0].Addr == server(0, 8) && len(there) == 1 && there[0].Addr == server(0, 7)
	})
	other.misses = onlyServer(server(0, 0))
	expect("[1 1 1]", "[0 1 1]")
	other.misses, today.misses = nil, onlyServer(server(0, 1))
	expect("[1 0 1]", "[1 1 1]")
	// One director alone would keep the last server, so this shows a common vote.
	today.misses = nil
	for i := range 3 {
		w.dead[server(0, i)] = true
	}
	expect("[0 0 0]", "[0 0 0]")
	clear(w.dead)
	expect("[1 1 1]", "[1 1 1]")

	if err := old.BeginMaintenance(server(0, 2), w.clock(other)); err != nil {
		t.Fatal(err)
	}
	expect("[1 1 0]", "[1 1 0]")
	today.EndMaintenance(server(0, 2), w.clock(today))
	expect("[1 1 1]", "[1 1 1]")

	const name = "web.example.com (A)"
	today.SetDNSNames([]string{name}, func() {})
	old.SetDNSNames([]string{name}, func() {})
	today.WriteEndpoints(name, []string{"192.0.2.7:80,0,0,"}, nil, w.clock(today))
	old.WriteEndpoints(name, []string{"192.0.2.8:80,0,0,"}, nil, w.clock(other))
	w.runUntil(5*second, "both have both endpoints", func() bool { return len(today.Endpoints(name)) == 2 && len(old.Endpoints(name)) == 2 })
}

func boundFarm(services, servers int) *health.Config {
	return rewriteConfig(farm(services, servers), func(_ *netip.AddrPort, c *health.Check) { c.Interface = "eth1" })
}
