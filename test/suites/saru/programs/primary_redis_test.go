package programs

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"saru/internal/saru/api"
	"saru/internal/saru/verdict"
	"saru/test/lib/need"
	"saru/test/lib/netlab"
	"saru/test/lib/sarulab"
	"saru/test/lib/testnet"
)

// A redisPair is two directors with Redis and the plainest check. d1 begins as the master.
type redisPair struct {
	*sarulab.ClientLAN
	d1, d2 *sarulab.Node
}

func newRedisPair(t *testing.T) *redisPair {
	need.Programs(t, "redis-server", "redis-cli")
	l := sarulab.NewClientLAN(t, 2, "mode = 'single'\nservices = ['"+sarulab.VIP4+":6379']")
	p := &redisPair{ClientLAN: l, d1: l.Nodes[0], d2: l.Nodes[1]}
	p.startRedis(p.d1)
	p.startRedis(p.d2, "--replicaof", p.d1.Addr, "6379")
	p.awaitAnswer(p.d2.NS, "connected", "role")
	for _, n := range l.Nodes {
		n.AppendTrackerConfig(`[[track]]
command = "sh -c 'redis-cli role | grep -qx master'"
primary = true
interval = "500ms"
timeout = "3s"
fall = 2`)
	}
	l.StartEach()
	awaitSoundPair(p.d1, p.d2)
	p.awaitWrite()
	return p
}

func (p *redisPair) startRedis(n *sarulab.Node, flags ...string) {
	flags = append(flags, "--protected-mode", "no", "--save", "", "--dir", p.TempDir(), "--repl-diskless-sync-delay", "0")
	testnet.Start(p.T, n.NS, n.Name+"'s Redis", exec.Command("redis-server", flags...))
	p.awaitAnswer(n.NS, "PONG", "ping")
}

func (p *redisPair) stopRedis(n *sarulab.Node) {
	p.Must(n.Sh("redis-cli shutdown nosave"))
	p.awaitAnswer(n.NS, "Connection refused", "ping")
}

// awaitAnswer repeats a command of redis-cli until its output has a text.
func (p *redisPair) awaitAnswer(ns netns.NsHandle, want string, args ...string) {
	p.Helper()
	p.Eventually("redis-cli "+strings.Join(args, " ")+" says "+want, func() string {
		// A failure shows in the output.
		out, _ := netlab.Output(netlab.Bare(ns), exec.Command("timeout", append([]string{"2", "redis-cli"}, args...)...))
		if !strings.Contains(out, want) {
			return "it says " + out
		}
		return ""
	})
}

func (p *redisPair) awaitWrite() {
	p.Helper()
	p.awaitAnswer(p.Host, "OK", "-h", sarulab.VIP4, "set", "order", "1")
}

func TestAddressFollowsASentinelSwitchover(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	p := newRedisPair(t)
	conf := filepath.Join(p.TempDir(), "sentinel.conf")
	p.Must(os.WriteFile(conf, []byte("sentinel monitor pair "+p.d1.Addr+" 6379 1\n"), 0o600))
	testnet.Start(t, p.Host, "the sentinel", exec.Command("redis-server", conf, "--sentinel"))
	p.awaitAnswer(p.Host, "OK", "-p", "26379", "sentinel", "failover", "pair")
	p.d1.AwaitHealth(verdict.Degraded, sarulab.IsServedBy("d1"), sarulab.HasProblem(verdict.KindSecondPrimary, "d1", "d2"))
	awaitSoundPair(p.d2, p.d1)
	p.awaitWrite()
}

func TestReplicaThatRestartsWritableGetsNothing(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	p := newRedisPair(t)
	isSecond := sarulab.HasMember(1, "d2", func(m api.MemberStatus) bool { return m.Primary == "second" })
	assertNobodyServes := func() {
		t.Helper()
		// That is longer than a demotion takes to count.
		time.Sleep(7 * time.Second)
		p.d2.AwaitHealth(verdict.NotServed, isSecond)
	}
	p.stopRedis(p.d2)
	p.startRedis(p.d2)
	p.d1.AwaitHealth(verdict.Degraded, sarulab.IsServedBy("d1"), isSecond)

	// The master runs on and fails its check, as after a switchover.
	p.awaitAnswer(p.d1.NS, "OK", "replicaof", p.d1.Addr, "1")
	assertNobodyServes()
	p.awaitAnswer(p.d1.NS, "OK", "replicaof", "no", "one")
	p.awaitAnswer(p.d2.NS, "OK", "replicaof", p.d1.Addr, "6379")
	p.awaitAnswer(p.d2.NS, "connected", "role")
	awaitSoundPair(p.d1, p.d2)

	p.stopRedis(p.d1)
	p.stopRedis(p.d2)
	p.startRedis(p.d2)
	assertNobodyServes()
	p.startRedis(p.d1)
	p.awaitWrite()
	p.d2.Await(sarulab.IsServedBy("d1"))
}

func TestFormerMasterIsNoHealthyStandbyUntilItReplicates(t *testing.T) {
	t.Parallel()
	p := newRedisPair(t)
	p.stopRedis(p.d1)
	p.awaitAnswer(p.d2.NS, "OK", "replicaof", "no", "one")
	p.awaitWrite()
	p.startRedis(p.d1, "--replicaof", p.d2.Addr, "1")
	p.d2.AwaitHealth(verdict.Degraded, sarulab.IsServedBy("d2"), sarulab.HasProblem("primary_term", "d1"))
	p.awaitAnswer(p.d1.NS, "OK", "replicaof", p.d2.Addr, "6379")
	awaitSoundPair(p.d2, p.d1)

	p.stopRedis(p.d2)
	p.awaitAnswer(p.d1.NS, "OK", "replicaof", "no", "one")
	p.awaitWrite()
}

// With a virtual IP, a new seed makes both directors begin without a record.
func TestMasterKeepsTheAddressAfterAChangeOfTheSeed(t *testing.T) {
	t.Parallel()
	p := newRedisPair(t)
	changeSeed(p.Lab, p.d1, p.d2)
	awaitSoundPair(p.d1, p.d2)
	p.awaitWrite()
}
