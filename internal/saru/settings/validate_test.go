package settings

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"saru/internal/config"
	"saru/internal/seal"
	"saru/membership"
	"saru/partition"
	"saru/test/lib/fixture/configtest"
	"saru/test/lib/fixture/sarutest"
	"saru/test/lib/need"
)

// fullConfig is a valid configuration that sets the basic keys.
const fullConfig = `
[cluster]
name     = "web"
node     = "d1"
bind     = "127.0.0.2:7946"
join     = ["127.0.0.3", "127.0.0.4:9000"]
key_file = "KEY"
role     = "director"
quorum   = "lan"
voters   = []
weight   = 50
ping     = ["10.9.0.254"]
[share]
id        = 1
addresses = []
interface = "eth0"
sense     = "src-port"
method    = "hash"
buckets   = 256
mac       = "02:00:5e:00:01:c9"
mode      = "flood"
backend   = "nftables"
target    = "local"
fragments = 1000
[timing]
lease = "60ms"
delay = "5s"
[control]
socket  = "/run/saru/saru.sock"
metrics = "127.0.0.1:9646"
syncd   = "/run/saru/syncd.sock"
`

func FuzzSettings(f *testing.F) {
	f.Add(fullConfig)
	f.Add(formatServices("local", `"10.9.0.100:80", "[2001:db8::100]:53/udp"`))
	f.Add(fullConfig + "[[share]]\nid = 2\n")
	f.Add("[cluster]\nkey_file = \"KEY\"\n[[share]]\nid = 1\n[[share]]\nid = 2\naddresses = [\"10.9.0.100\"]\n")
	f.Fuzz(func(t *testing.T, text string) {
		s, err := loadFirstShare(t, text)
		switch {
		case err != nil:
			if config.ExitStatus(err) != config.BadInputStatus && !config.IsNotReady(err) || strings.Contains(err.Error(), "\n") {
				t.Errorf("%q: %q, exit status %d", text, err, config.ExitStatus(err))
			}
		case s.NodeName == "" || s.Lease <= 0 || s.Lease > membership.MaxLease || !partition.ValidBuckets(s.BucketCount) || len(s.AllShareIDs) > MaxShares:
			t.Errorf("%q was taken: %+v", text, s)
		}
	})
}

// loadFirstShare loads a configuration with the given text, and returns its first share.
func loadFirstShare(t *testing.T, text string) (*Share, error) {
	t.Helper()
	cfg, err := ReadAndRequirePrerequisites(sarutest.ConfigFile(t, text))
	if err != nil {
		return nil, err
	}
	return cfg.Shares[0], nil
}

func TestFullConfigurationIsLoaded(t *testing.T) {
	s, err := loadFirstShare(t, fullConfig)
	if err != nil {
		t.Fatal(err)
	}
	if s.NodeName != "d1" || s.Weight != 50 || s.Lease != 60*time.Millisecond || s.TickInterval() != 10*time.Millisecond || s.MaxWaitForSyncd != 5*time.Second {
		t.Errorf("got %+v", s)
	}
	want := []netip.AddrPort{netip.MustParseAddrPort("127.0.0.3:7946"), netip.MustParseAddrPort("127.0.0.4:9000")}
	if len(s.JoinAddrs) != 2 || s.JoinAddrs[0] != want[0] || s.JoinAddrs[1] != want[1] {
		t.Errorf("join is %v, want %v", s.JoinAddrs, want)
	}
}

// An address or interface that appears late at boot is not an invalid configuration, and does
// not hide an invalid key.
func TestMissingInterfaceOrAddressMeansWaitingNotError(t *testing.T) {
	for old, text := range map[string]string{
		`bind     = "127.0.0.2:7946"`:          `bind = "192.0.2.1"`,
		"addresses = []\ninterface = \"eth0\"": "addresses = [\"10.9.0.100\"]\ninterface = \"nope0\"",
	} {
		if _, err := loadFirstShare(t, strings.Replace(fullConfig, old, text, 1)); !config.IsNotReady(err) || config.ExitStatus(err) != 1 {
			t.Errorf("%s: %v, exit status %d, want 1", text, err, config.ExitStatus(err))
		}
		if _, err := loadFirstShare(t, strings.NewReplacer(old, text, `"5s"`, `"5h"`).Replace(fullConfig)); config.ExitStatus(err) != config.BadInputStatus {
			t.Errorf("%s and a delay of 5 h: %v, want exit status 2", text, err)
		}
	}
}

// A virtual address must not be one by which the directors reach each other.
func TestDirectorsOwnAddressIsRefusedAsVIP(t *testing.T) {
	for _, c := range []struct{ join, vip, wantText string }{
		{"10.9.0.3", "10.9.0.3", "cluster.join"},
		{"10.9.0.3", "10.9.0.0/28", "cluster.join"},
	} {
		text := strings.NewReplacer(`"127.0.0.3"`, fmt.Sprintf("%q", c.join), "addresses = []", fmt.Sprintf("addresses = [%q]", c.vip)).Replace(fullConfig)
		if _, err := loadFirstShare(t, text); config.ExitStatus(err) != config.BadInputStatus || !strings.Contains(err.Error(), c.wantText) {
			t.Errorf("%v: %v", c, err)
		}
	}
}

// Each invalid value is refused in one line that names the key, with exit status 2.
func TestInvalidValueIsRefusedWithItsKey(t *testing.T) {
	for _, tc := range []struct{ old, new, wantText string }{
		{`role     = "director"`, `role = "witness"`, `cluster.role = "witness": quorum "lan" has no voters`},
		{`role     = "director"`, `role = "boss"`, `cluster.role = "boss"`},
		{`quorum   = "lan"`, `quorum = "most"`, `cluster.quorum = "most"`},
		{`quorum   = "lan"`, `quorum = "majority"`, `cluster.voters is not set`},
		{`voters   = []`, `voters = ["d1"]`, `quorum "lan" has no voters`},
		{"quorum   = \"lan\"\nvoters   = []", "quorum = \"majority\"\nvoters = [\"d1\", \"d1\"]", `names "d1" twice`},
		{"quorum   = \"lan\"\nvoters   = []", "quorum = \"majority\"\nvoters = [\"\"]", `cluster.voters`},
		{"role     = \"director\"\nquorum   = \"lan\"\nvoters   = []", "role = \"witness\"\nquorum = \"majority\"\nvoters = [\"d2\"]", `"d1", is not among them`},
		{`method    = "hash"`, `method = "random"`, `share.method = "random"`},
		{`mode      = "flood"`, `mode = "anycast"`, `share.mode`},
		{`backend   = "nftables"`, `backend = "iptables"`, `share.backend`},
		{`[timing]`, "[share.inside]\ninterface = \"eth1\"\n[timing]", `share.inside`},
		{`name     = "web"`, `name = ""`, `cluster.name`},
		{`bind     = "127.0.0.2:7946"`, `bind = "0.0.0.0"`, `cluster.bind`},
		{`bind     = "127.0.0.2:7946"`, `bind = "x"`, `cluster.bind`},
		{`bind     = "127.0.0.2:7946"`, ``, `cluster.bind`},
		{`"127.0.0.3"`, `"d2"`, `cluster.join`},
		{`"KEY"`, `"/nonexistent/key"`, `key_file`},
		{`key_file = "KEY"`, ``, `cluster.key_file`},
		{`weight   = 50`, `weight = 0`, `cluster.weight`},
		{`"10.9.0.254"`, `"gateway"`, `cluster.ping`},
		{`id        = 1`, `id = 256`, `share.id`},
		{`addresses = []`, `addresses = ["fe80::1"]`, `share.addresses`},
		{`addresses = []`, `addresses = ["10.9.0.100", "10.9.0.100"]`, `share.addresses`},
		{`addresses = []`, `addresses = ["10.9.0.100/24"]`, `use the network 10.9.0.0/24`},
		{`addresses = []`, `addresses = ["10.9.7.0/24", "10.9.7.9"]`, `overlap`},
		{`addresses = []`, `addresses = ["127.0.0.0/8"]`, `share.addresses`},
		{`addresses = []`, `addresses = ["::ffff:10.9.0.100"]`, `share.addresses`},
		{`addresses = []`, `addresses = ["2000::/3"]`, `too large`},
		{`sense     = "src-port"`, `sense = "colour"`, `share.sense`},
		{`buckets   = 256`, `buckets = 100`, `share.buckets = 100`},
		{`fragments = 1000`, `fragments = 0`, `share.fragments`},
		{`target    = "local"`, `target = "moon"`, `share.target`},
		{`lease = "60ms"`, `lease = "59ms"`, `timing.lease`},
		{`lease = "60ms"`, `lease = "11s"`, `timing.lease`},
		{`lease = "60ms"`, `lease = "soon"`, `lease`},
		{`delay = "5s"`, `delay = "-1s"`, `timing.delay`},
		{`delay = "5s"`, `reset_delay = "1s"`, `timing.reset_delay = "1s": use "0s", or "3s" to "1m"`},
		{`lease = "60ms"`, `lease = 3`, `timing.lease = 3 has no unit`},
		{`delay = "5s"`, `delay = 5`, `timing.delay = 5 has no unit`},
		{`delay = "5s"`, `delay = [5]`, `write a duration`},
		{`name     = "web"`, `name = "our web"`, `cluster.name = "our web": use 1 to 63 printable`},
		{`name     = "web"`, `name = 5`, `; write a string`},
		{`metrics = "127.0.0.1:9646"`, `metrics = "0.0.0.0:9646"`, `control.metrics`},
		{`socket  = "/run/saru/saru.sock"`, `socket = "saru.sock"`, `control.socket`},
		{`weight   = 50`, `wieght = 50`, `wieght`},
	} {
		t.Run(tc.new, func(t *testing.T) {
			_, err := loadFirstShare(t, strings.Replace(fullConfig, tc.old, tc.new, 1))
			if err == nil {
				t.Fatal("accepted")
			}
			if config.ExitStatus(err) != config.BadInputStatus || strings.Contains(err.Error(), "\n") || !strings.Contains(err.Error(), tc.wantText) {
				t.Errorf("status %d: %v; want one line with %q", config.ExitStatus(err), err, tc.wantText)
			}
		})
	}
}

// share.buckets is validated on a witness too, since its votes count buckets.
func TestWitnessValidatesBucketCount(t *testing.T) {
	text := strings.NewReplacer(`"director"`, `"witness"`, `"lan"`, `"majority"`, "voters   = []", `voters = ["d1"]`).Replace(fullConfig)
	if _, err := loadFirstShare(t, text); err != nil {
		t.Fatal(err)
	}
	for _, n := range []string{"0", "-1", "100", "8192"} {
		_, err := loadFirstShare(t, strings.Replace(text, "buckets   = 256", "buckets = "+n, 1))
		if config.ExitStatus(err) != config.BadInputStatus || !strings.Contains(err.Error(), "share.buckets = "+n) {
			t.Errorf("%s buckets: %v", n, err)
		}
	}
}

func TestMissingConfigFileYieldsSingleNodeCluster(t *testing.T) {
	need.NoFile(t, DefaultPath)
	cfg, err := ReadAndRequirePrerequisites(DefaultPath)
	if err != nil {
		t.Fatal(err)
	}
	s := cfg.Shares[0]
	if len(s.VIPs) != 0 || len(s.JoinAddrs) != 0 || !s.BindAddr.Addr().IsLoopback() {
		t.Errorf("got %+v", s)
	}
	if _, err := ReadAndRequirePrerequisites("/nonexistent/saru.toml"); config.ExitStatus(err) != config.BadInputStatus {
		t.Errorf("a file that was named and is not there: %v", err)
	}
}

// The hash seed is secret and the same for all who have the key. It survives a rotation if a
// "seed" line names the old key.
func TestHashSeedDerivesFromKey(t *testing.T) {
	old, other := seal.NewKey(), seal.NewKey()
	seed := func(lines string) uint32 {
		t.Helper()
		path := filepath.Join(t.TempDir(), "key")
		if err := os.WriteFile(path, []byte(lines), 0o600); err != nil {
			t.Fatal(err)
		}
		f := DefaultFile()
		f.Cluster.KeyFile = path
		var s Share
		if err := f.loadKeys(&s); err != nil {
			t.Fatal(err)
		}
		return s.HashSeed
	}
	was := seed(old + "\n")
	if was == 0 || seed(old+"\n") != was || seed(old+"\n"+other+"\n") != was || seed(other+"\nseed "+old+"\n") != was {
		t.Error("the seed is not that of the key that says so")
	}
	if seed(other+"\n") == was {
		t.Error("two keys have one seed")
	}
}

// Directors that would admit different packets must have different shapes.
func TestPlanHashCoversEverySettingThatAffectsFilter(t *testing.T) {
	base := func() *Share {
		s, err := loadFirstShare(t, fullConfig)
		if err != nil {
			t.Fatal(err)
		}
		s.HashSeed = 1
		return s
	}
	a := base()
	a.VIPs = partition.Hosts(netip.MustParseAddr("10.9.0.1"), netip.MustParseAddr("10.9.0.2"))
	b := base()
	b.VIPs = []netip.Prefix{a.VIPs[1], a.VIPs[0]}
	b.NodeName, b.Weight, b.Lease = "d2", 7, time.Second
	if a.Shape() != b.Shape() {
		t.Error("the order of addresses, name, weight or lease changes the shape")
	}
	for what, change := range map[string]func(*Share){
		"seed": func(s *Share) { s.HashSeed++ }, "buckets": func(s *Share) { s.BucketCount *= 2 },
		"sense": func(s *Share) { s.HashedField++ }, "addresses": func(s *Share) { s.VIPs = nil },
		"mac": func(s *Share) { s.MAC = []byte{2, 0, 0, 0, 0, 1} }, "id": func(s *Share) { s.ID++ },
	} {
		s := base()
		s.VIPs = a.VIPs
		if change(s); s.Shape() == a.Shape() {
			t.Errorf("another %s has the same shape", what)
		}
	}
}

// The reference file has every key, each with its default.
func TestReferenceFileHasAllKeysWithDefaults(t *testing.T) {
	const name = "../../../packaging/saru.toml"
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	var written File
	config.Peek(text, &written)
	written.noteWrittenKeys(text)
	if written.setsKeepConns {
		t.Error("timing.keep_connections is set, so it limits more than its default does")
	}
	whole := filepath.Join(t.TempDir(), "saru.toml")
	if written.Share.Mode != "" || written.Share.Failback != nil || written.Notify.Repeat != nil {
		t.Error("a key is set whose default depends on other keys")
	}
	uncomment := strings.NewReplacer("# keep_connections", "keep_connections", "# mode ", "mode ", "# failback = true  ", "failback = true  ", "# repeat ", "repeat ")
	if err := os.WriteFile(whole, []byte(uncomment.Replace(string(text))), 0o600); err != nil {
		t.Fatal(err)
	}
	var f File
	if err := config.Load(whole, &f); err != nil {
		t.Fatal(err)
	}
	want := DefaultFile()
	none := []string{}
	want.Notify.MailRecipients = none
	want.Notify.Repeat = new(config.Duration(defaultRoutedRepeat))
	want.Share.Priorities = []int{}
	want.Share.Services, want.Share.NextHops = none, none
	want.Control.ExpectedDaemons, want.Control.UnmatchedAddrs = none, none
	want.Notify.Resources, want.Share.PreferredOwners, want.Share.Routes, want.Share.Rules = none, none, none, none
	want.Cluster.JoinAddrs, want.Cluster.Voters, want.Cluster.PingNodes, want.Share.Addresses, want.Share.ProbePorts = none, none, none, none, []int{}
	if !reflect.DeepEqual(f, want) {
		t.Errorf("%s has\n%+v, the defaults are\n%+v", name, f, want)
	}
	configtest.CheckSameKeys(t, whole, want)
}

// Prometheus asks one director, at its own address.
func TestVIPIsRefusedAsMetricsAddress(t *testing.T) {
	for at, good := range map[string]bool{"10.9.0.2:9646": true, "10.9.0.100:9646": false} {
		f := DefaultFile()
		s := &Share{ControlSocket: f.Control.Socket, SyncdSocket: f.Control.SyncdSocket, MetricsAddr: at, VIPs: partition.Hosts(netip.MustParseAddr("10.9.0.100"))}
		if err := f.validateControl(s); (err == nil) != good || !good && config.ExitStatus(err) != config.BadInputStatus {
			t.Errorf("%s: %v", at, err)
		}
	}
}

func TestParseGather(t *testing.T) {
	for text, want := range map[string]Gather{DefaultFile().Share.Gather: GatherAll, "marks": GatherMarks, " None": GatherNone} {
		if got, err := parseGather(text); got != want || err != nil {
			t.Errorf("%q: %v, %v", text, got, err)
		}
	}
	for _, text := range []string{"", "sip"} {
		if _, err := parseGather(text); config.ExitStatus(err) != config.BadInputStatus || !strings.Contains(err.Error(), `use "all", "marks" or "none"`) {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func TestNodeNameDefaultsToHostAndAddress(t *testing.T) {
	host, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	const bind = "127.0.0.2"
	long := config.DefaultNodeName(host, netip.MustParseAddr(bind))
	for _, c := range []struct{ node, bind, voter, want string }{
		{"", bind, "other", long},
		{"", bind, host, host},
		{"", bind, long, long},
		{"", "", "other", host},
		{"d1", bind, host, "d1"},
	} {
		var f File
		f.Cluster.NodeName, f.Cluster.BindAddr, f.Cluster.Voters = c.node, c.bind, []string{c.voter}
		s := &Share{ClusterName: "c", Weight: 1}
		if err := f.validateCluster(s); err != nil || s.NodeName != c.want {
			t.Errorf("%+v: %q, %v", c, s.NodeName, err)
		}
	}
}

// saru must not wait for an interface whose name is a typing error that it can see.
func TestImpossibleInterfaceNameIsRefused(t *testing.T) {
	for _, name := range []string{"eth0:1", "eth0 ", "eth0\u00a0", "\u200beth0", "/dev/eth0"} {
		_, err := loadFirstShare(t, fmt.Sprintf("cluster.key_file = 'KEY'\nshare = {addresses = ['10.9.0.100'], interface = %q}", name))
		if config.ExitStatus(err) != config.BadInputStatus {
			t.Errorf("%q: %v, want exit status 2", name, err)
		}
	}
}

func TestProbePortsAreValidated(t *testing.T) {
	for _, c := range []struct {
		ports    []int
		ipvs     bool
		wantText string
	}{
		{nil, true, ""},
		{[]int{80, 65535}, false, ""},
		{[]int{80}, true, "probes the services in IPVS"},
		{[]int{80, 0}, false, "0 is not a TCP port"},
		{[]int{65536}, false, "65536 is not a TCP port"},
		{make([]int, 17), false, "at most 16"},
	} {
		f, s := &File{Share: ShareSection{ProbeMode: ProbeAndGiveShareAway, ProbePorts: c.ports}}, &Share{UsesIPVS: c.ipvs}
		switch err := f.validateProbe(s); {
		case c.wantText == "" && (err != nil || len(s.ProbePorts) != len(c.ports)):
			t.Errorf("%v: %v, %v", c.ports, s.ProbePorts, err)
		case c.wantText != "" && (config.ExitStatus(err) != config.BadInputStatus || !strings.Contains(err.Error(), c.wantText)):
			t.Errorf("%v: %v", c.ports, err)
		}
	}
}
