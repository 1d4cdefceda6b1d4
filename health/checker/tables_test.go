package checker

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"saru/health"
	"saru/internal/shortage"
	"saru/test/need"
	"saru/test/testnet"
)

// setGlobalSysctl sets a sysctl that only the first network namespace has. It is for guests.
func setGlobalSysctl(t *testing.T, name string, value int) {
	path := "/proc/sys/" + strings.ReplaceAll(name, ".", "/")
	var old []byte
	must(t, testnet.Within(firstNamespace, func() (err error) {
		if old, err = os.ReadFile(path); err != nil {
			return err
		}
		return os.WriteFile(path, fmt.Append(nil, value), 0)
	}))
	t.Cleanup(func() { must(t, testnet.Within(firstNamespace, func() error { return os.WriteFile(path, old, 0) })) })
}

func overflowProbes(target string) []*health.TargetCheck {
	return []*health.TargetCheck{
		probe("connect", target, &health.Plain{}), probe("http", target, &health.HTTP{}), probe("pgsql", target, &health.SQL{User: "ann"}),
		probe("udp", target, &health.UDP{}), probe("dns", target, &health.DNS{}), probe("ping", target, &health.Ping{}),
		probe("program", target, &health.Program{Run: "false"}),
	}
}

func TestFullNeighbourTableExplainsOnlyTargetsWithoutAnEntry(t *testing.T) {
	need.Long(t)
	need.Guest(t, need.CountedClock)
	need.EveryKernel(t)
	newNeighbour(t)
	for _, c := range []struct{ family, kind, prefix, routed string }{
		{"ipv4", shortage.Neighbours4, "10.7.0.", "10.8.0."}, {"ipv6", shortage.Neighbours6, "2001:db8:7::", "2001:db8:8::"},
	} {
		at := func(addr string) string { return netip.AddrPortFrom(netip.MustParseAddr(addr), 1).String() }
		connect := func(addr string) *health.TargetCheck { return probe("connect", at(addr), &health.Plain{}) }
		testnet.Await(t, "the link works", func() bool { return Run(t.Context(), inHaste(connect(c.prefix+"2"))).Answered })

		// The host .8 has died while it had an entry, and .9 has none. Each is a router too.
		must(t, ip(fmt.Sprintf(`neighbour add %[1]s8 dev near lladdr 2:0:0:0:0:8 nud reachable
			route add %[2]s8 via %[1]s8
			route add %[2]s9 via %[1]s9`, c.prefix, c.routed)))
		time.Sleep(time.Second)
		setGlobalSysctl(t, "net."+c.family+".neigh.default.gc_thresh2", 1)
		setGlobalSysctl(t, "net."+c.family+".neigh.default.gc_thresh3", 1)
		Run(t.Context(), inHaste(connect(c.prefix+"7"))) // takes the place of all entries that the kernel can evict
		for _, p := range slices.Concat(overflowProbes(at(c.prefix+"9")), overflowProbes(at(c.routed+"9"))) {
			if p.Check.Kind != "program" {
				p = inHaste(p)
			}
			lacks(t, p, c.kind)
		}
		fails(t, connect(c.prefix+"2"), "refused")
		fails(t, connect(c.prefix+"8"), silence)
		fails(t, connect(c.routed+"8"), silence)
		fails(t, probe("program", at(c.prefix+"8"), &health.Program{Run: "false"}), "exit status 1")

		setGlobalSysctl(t, "net."+c.family+".neigh.default.gc_thresh3", 1024)
		fails(t, connect(c.prefix+"9"), silence)
	}
}

func TestFullConntrackTableExplainsOnlyDroppedPackets(t *testing.T) {
	need.Guest(t, need.CountedClock)
	need.EveryKernel(t)
	port := listen(t, ignore)
	const rule = "add table inet track; add chain inet track out { type filter hook output priority 0; }; add rule inet track out ct state new accept"
	must(t, exec.Command("nft", rule).Run())
	defer exec.Command("nft", "delete table inet track").Run()
	entries := func() int {
		text, err := os.ReadFile("/proc/sys/net/netfilter/nf_conntrack_count")
		must(t, err)
		n, _ := strconv.Atoi(strings.TrimSpace(string(text)))
		return n
	}
	for range 5 { // the kernel never evicts established connections
		conn, err := net.Dial("tcp", "127.0.0.1"+port)
		must(t, err)
		defer conn.Close()
	}
	setGlobalSysctl(t, "net.netfilter.nf_conntrack_max", entries())
	for _, p := range slices.Concat(overflowProbes(port), overflowProbes("[::1]"+port)) {
		if p.Check.Kind != "program" {
			p = inHaste(p)
		}
		lacks(t, p, shortage.Conntrack)
	}
	fails(t, script("echo Connection refused; false", health.Program{}), "refused")

	// The SYN to a dead host takes the last entry.
	setGlobalSysctl(t, "net.netfilter.nf_conntrack_max", entries()+1)
	fails(t, probe("connect", "192.0.2.1:1", &health.Plain{}), silence)
	if !shortage.ConntrackIsFull() {
		t.Error("the table is not full")
	}
}

func TestLimitsOfACgroupFailNoProgram(t *testing.T) {
	need.Guest(t, need.CountedClock)
	needNamespaces(t)
	const root, group = "/sys/fs/cgroup", "/sys/fs/cgroup/checks"
	write := func(path string, value any) { must(t, os.WriteFile(path, fmt.Append(nil, value), 0)) }
	write(root+"/cgroup.subtree_control", "+pids +memory")
	must(t, os.Mkdir(group, 0o755))
	defer os.Remove(group)
	write(group+"/cgroup.procs", 0)
	defer write(root+"/cgroup.procs", 0)

	h := &runHistory{machine: new(machineState)}
	h.machine.kernel.ReadBaseline()
	for _, c := range []struct{ script, want string }{
		{"false", ""},
		{"echo 1 >" + group + "/pids.max; trap 'echo max >" + group + "/pids.max' EXIT; /bin/true; /bin/true", shortage.Processes},
		{"kill -KILL $$", ""},
		{"echo 1000 >/proc/self/oom_score_adj; echo 20M >" + group + "/memory.max; exec tail /dev/zero", shortage.Memory},
		{"false", ""},
	} {
		p := script(strings.ReplaceAll(c.script, "'", `"`), health.Program{})
		if r := newPlan(p.Check).run(t.Context(), p, h); r.Shortage != c.want || (r.Outcome == Failed) != (c.want == "") {
			t.Errorf("%s: %+v", c.script, r)
		}
		write(group+"/memory.max", "max")
	}
}
