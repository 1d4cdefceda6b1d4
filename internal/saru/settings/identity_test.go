package settings

import (
	"net/netip"
	"os"
	"testing"

	"saru/internal/config"
)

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
		f.Cluster.Node, f.Cluster.Bind, f.Cluster.Voters = c.node, c.bind, []string{c.voter}
		s := &Share{Cluster: "c", Weight: 1}
		if err := f.validateCluster(s); err != nil || s.Node != c.want {
			t.Errorf("%+v: %q, %v", c, s.Node, err)
		}
	}
}
