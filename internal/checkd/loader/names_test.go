package loader

import (
	"net/netip"
	"strings"
	"testing"

	"saru/health"
	"saru/internal/checkd/cluster/core"
	"saru/internal/checkd/names"
)

func withServers(lines ...string) string {
	return "check.c.connect = {}\n[[service]]\nlisten = '10.0.0.1:80'\ncheck = 'c'\nservers = ['" + strings.Join(lines, "', '") + "']\n"
}

func TestResolveGivesAllAddressesOfTheFamily(t *testing.T) {
	r := mustLoad(t, withServers("POOL:8080 forward=nat resolve=all weight=2", "10.1.0.9:8080 forward=nat", "missing resolve=all")+"quorum = 9")
	got := strings.Join(strings.Fields(table(r, health.Up).String()), " ")
	if want := "TCP 10.0.0.1:80 wlc -> 10.1.0.3:8080 Masq 2 -> 10.1.0.9:8080 Masq 1"; got != want || len(r.Probes) != 2 {
		t.Errorf("%d checks and %q, want %q", len(r.Probes), got, want)
	}
	if len(r.Remarks) != 1 || !strings.HasPrefix(r.Remarks[0], "cannot resolve missing (A)") {
		t.Errorf("remarks: %q", r.Remarks)
	}
}

func TestDigestCoversAResolveLineButNotItsAddresses(t *testing.T) {
	seen := map[uint64]string{}
	for _, text := range []string{
		withServers("pool"),
		withServers("pool resolve=all"),
		withServers("pool resolve=srv"),
		withServers("pool resolve=srv weight=1"),
		withServers("web_01 resolve=all"),
		withServers("pool:81 resolve=all"),
		withServers("pool resolve=all max=1"),
		withServers("pool resolve=all weight=2"),
		withServers("pool resolve=all check=none"),
		"dns.hold = '1m'\n" + withServers("pool resolve=all"),
	} {
		r := mustLoad(t, text)
		digest := core.ConfigDigest(&r.Config)
		if other, same := seen[digest]; same {
			t.Errorf("one digest for\n%s\nand\n%s", text, other)
		}
		seen[digest] = text
		for _, q := range r.DNSQueries {
			moved := r.WithDNSServers(map[names.Query][]names.Endpoint{q: {{Addr: netip.MustParseAddrPort("10.7.7.7:0")}}}, nil)
			if core.ConfigDigest(&moved.Config) != digest || len(moved.Services[0].Servers) != 1 {
				t.Errorf("%s: another address gives another digest, or the servers %v", text, moved.Services[0].Servers)
			}
		}
	}
}

func TestInvalidResolveOptionsAreRefused(t *testing.T) {
	good := withServers("pool resolve=all")
	for text, want := range map[string]string{
		withServers("pool resolve"):                      "f:5: resolve: use resolve=all",
		withServers("pool resolve=a"):                    "use resolve=all",
		withServers("10.0.0.1 resolve=all"):              "not a host name",
		withServers("web1->web9 resolve=all"):            "not a host name",
		withServers("pool:80 resolve=srv"):               "remove the port",
		withServers("pool max=5"):                        "no effect without resolve=",
		withServers("pool resolve=all max=4097"):         "use 1 to 4096",
		withServers("pool resolve=all weight=x"):         "weight=x",
		withServers("pool resolve=all check=d"):          `unknown check "d"`,
		good + "fallback = 'pool resolve=all'":           "in servers also resolve=",
		good + "[dns]\nservers = 'ns.test'":              "f:7: dns.servers",
		good + "[dns]\nhold = '14s'":                     "use 15s to",
		good + "[dns]\ninterval = '1ms'":                 "use 100ms to",
		withServers("pool") + "[dns]\ninterval = '1s'":   "f:7: [dns] has no effect",
		"check.c.source = '2001:db8::1'\n" + good + "\n": "cannot reach pool from",
	} {
		if _, err := load(FormatTOML, text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s\ngives %v, want %q", text, err, want)
		}
	}
}

// The limit has room for ten times the largest table that an operator reported, with a check
// for each server. The check "none" counts like any other, and costs no memory.
func TestEntryLimitAllowsTenTimesTheLargestKnownTable(t *testing.T) {
	line := "10.1.0.0-10.1.15.255 check=none" + strings.Repeat(",none", 2*10*(largeServices+largeServers)/4096)
	mustLoad(t, withServers(line))
}
