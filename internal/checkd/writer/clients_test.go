package writer

import (
	"fmt"
	"maps"
	"net"
	"net/netip"
	"testing"
	"time"

	"saru/health"
	"saru/ipvs"
	"saru/test/lib/need"
	"saru/test/lib/testnet"
)

// A director is a new kernel that owns all of 10.0.0.0/8, and so is its own clients and servers.
type director struct {
	*testing.T
	ns     testnet.Namespace
	writer *Writer
	now    time.Time
}

func newDirector(t *testing.T) *director {
	need.IPVS(t, need.CountedClock)
	d := &director{T: t, ns: testnet.NewNamespace(t), now: epoch}
	testnet.LinkUp(t, testnet.Handle(t, d.ns), "lo", "10.0.0.1/8")
	d.inNamespace(func() error {
		c, err := ipvs.Dial()
		if err != nil {
			return err
		}
		t.Cleanup(func() { c.Close() })
		d.writer = New(System{c})
		return d.writer.TurnSysctlsOn()
	})
	return d
}

func (d *director) inNamespace(f func() error) {
	d.Helper()
	must(d.T, testnet.Within(d.ns, f))
}

func (d *director) write(history ...*health.Entry) {
	d.Helper()
	for _, e := range history {
		d.now = d.now.Add(connFlushDuration)
		d.inNamespace(func() error { _, err := d.writer.Set(e, d.now); return err })
		time.Sleep(50 * time.Millisecond) // This lets the kernel drop the entries of deleted servers.
	}
}

// connect opens a connection from each of 50 clients, and returns all entries of the kernel.
func (d *director) connect() map[string]netip.AddrPort {
	d.Helper()
	d.inNamespace(func() error {
		for i := range 50 {
			dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(10, 2, byte(7*i), byte(i+1)), Port: 4000}}
			conn, err := dialer.Dial("tcp4", "10.0.0.1:80")
			if err != nil {
				return err
			}
			d.Cleanup(func() { conn.Close() })
		}
		return nil
	})
	return d.entries()
}

// entries returns the real server of each connection and template.
func (d *director) entries() map[string]netip.AddrPort {
	all := map[string]netip.AddrPort{}
	d.inNamespace(func() error {
		return ipvs.ReadConns(nil, func(e *ipvs.Entry) error { all[e.Client.String()] = e.Dest; return nil })
	})
	return all
}

func (d *director) listen() {
	d.inNamespace(func() error {
		l, err := net.Listen("tcp4", ":80")
		if err == nil {
			d.Cleanup(func() { l.Close() })
		}
		return err
	})
}

func TestEqualTablesHashClientsAlike(t *testing.T) {
	for _, scheduler := range []string{"sh", "dh", "mh"} {
		keys := fmt.Sprintf("listen='10.0.0.1:80'; scheduler='%s'; servers=", scheduler)
		all, outage := healthyEntry(t, keys+"'10.1.0.1-9'"), entryInState(t, stateWithFailed(2, 9), keys+"'10.1.0.1-9'")
		for name, history := range map[string][]*health.Entry{
			"servers were added":    {healthyEntry(t, keys+"'10.1.0.5-7'"), all},
			"a server was removed":  {healthyEntry(t, keys+"'10.1.0.1-10'"), all},
			"during an outage":      {all, outage},
			"a weight was set to 0": {healthyEntry(t, keys+"['10.1.0.1 weight=5', '10.1.0.2-4']"), healthyEntry(t, keys+"['10.1.0.1 weight=0', '10.1.0.2-4']")},
		} {
			t.Run(scheduler+"/"+name, func(t *testing.T) {
				old, booted := newDirector(t), newDirector(t)
				old.write(history...)
				booted.write(history[len(history)-1])
				old.listen()
				booted.listen()
				if a, b := old.connect(), booted.connect(); len(a) != 50 || !maps.Equal(a, b) {
					t.Errorf("one director chose\n%v\nand the other\n%v", a, b)
				}
			})
		}
	}
}

func TestReorderedServersKeepConnectionsAndTemplates(t *testing.T) {
	const keys = "listen='10.0.0.1:80'; scheduler='sh'; persistent='5m'; servers="
	d := newDirector(t)
	d.listen()
	d.write(healthyEntry(t, keys+"'10.1.0.2-4'"))
	before, want := d.connect(), healthyEntry(t, keys+"'10.1.0.1-4'")
	d.write(want)
	d.inNamespace(func() error { return d.writer.ReadServers(want.ID, d.now) })
	have, _ := d.writer.Service(want.ID)
	var active uint32
	for _, s := range have.Servers {
		active += s.ActiveConns
	}
	if after := d.entries(); have.HasServersOutOfOrder() || active != 50 || len(before) != 100 || !maps.Equal(before, after) {
		t.Errorf("%d entries became %d; the service is %+v", len(before), len(after), have)
	}
}
