package nft_test

import (
	"net"
	"testing"
	"time"

	"saru/partition"
	"saru/partition/bpf"
	"saru/partition/forward"
	"saru/partition/nft"
	"saru/test/need"
)

// In mode forward the kernel would accept every frame. The BPF program, the Fence and the
// table each prevent that on their own. Only the program and the table together admit a frame.
func TestForwardModeAdmitsOnlyWithBothBPFProgramAndTable(t *testing.T) {
	need.BPF(t)
	const (
		program = "tc filter del dev eth0 ingress pref 23553"
		fence   = "tc filter del dev eth0 ingress pref 23041"
		table   = "nft flush ruleset"
	)
	for _, c := range []struct {
		removed []string
		want    int
	}{
		{nil, 1},
		{[]string{fence}, 1},
		{[]string{program}, 0},
		{[]string{table}, 0},
		{[]string{program, fence}, 0},
		{[]string{program, table}, 0},
		{[]string{fence, table}, 0},
	} {
		d := &director{host: newHost(t, "d1"), received: map[uint32]int{}}
		w := &network{t: t, client: newHost(t, "client"), directors: []*director{d}}
		w.client.connect(d.host, "eth0")
		w.client.run("ip addr add 10.9.0.1/24 dev eth0")
		d.run("ip addr add 10.9.0.2/24 dev eth0")
		d.run("ip addr add 10.9.0.100/32 dev lo")
		d.serve()
		cfg := testConfig(time.Hour)
		cfg.Own, cfg.Flooded = true, sharedMAC
		cfg.MAC, _ = net.ParseMAC(d.mac("eth0"))
		d.openLeasedFilter(t, openInClsact, cfg, partition.FullSet(cfg.Plan.Buckets))
		d.do(func() error {
			f, err := forward.OpenFence("eth0", cfg.ShareID, cfg.Plan.VIPs)
			if err == nil {
				t.Cleanup(func() { f.Close() })
			}
			return err
		})
		for _, command := range c.removed {
			d.run(command)
		}
		// Wait until the link is up.
		w.client.run("ping -c 1 -w 10 10.9.0.2")
		var sent []uint32
		for _, mac := range []net.HardwareAddr{cfg.MAC, cfg.Flooded} {
			w.client.run("ip neigh replace 10.9.0.100 dev eth0 lladdr " + mac.String())
			sent = append(sent, w.send(40001, 64), w.send(40001, 4000))
		}
		patience := []time.Duration{100 * time.Millisecond, 10 * time.Second}[c.want]
		for i, got := range w.awaitCopies(sent, patience) {
			if got[0] != c.want {
				t.Errorf("after %q: %d copies of datagram %d, want %d", c.removed, got[0], i, c.want)
			}
		}
	}
}

// openInClsact puts the program where tc can remove it, on every kernel.
func openInClsact(cfg nft.Config) (filter, error) { return bpf.Open(cfg, bpf.Options{Late: true}) }
