package main

import "testing"

// An operator drains a director to work on its network. The share restarts on the new
// interface, and keeps the drain and the weight.
func TestOrdersOutlastTheInterface(t *testing.T) {
	l := newLab(t, 2, "")
	d := l.nodes[1]
	l.start()
	_, err := d.saru("weight", "300")
	l.must(err)
	l.must(d.tell("drain"))
	l.run(d.ns, "ip link del eth0")
	l.plug(d.ns, "br0", d.name, d.addr)
	d.logged("restarting the share")
	l.eventually("it has joined", func() string {
		st, err := d.status()
		if err != nil || st.State != "ready" && st.State != "draining" {
			return "not yet"
		}
		if st.State != "draining" || st.Members[0].Weight != 300 {
			t.Fatalf("it is %s, with weight %d", st.State, st.Members[0].Weight)
		}
		return ""
	})
	l.must(d.tell("undrain"))
	l.until("it has three quarters", func(open map[string]int) bool { return open[d.name] == 192 })
}
