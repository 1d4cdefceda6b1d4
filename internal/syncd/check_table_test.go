package syncd

import (
	"bytes"
	"net"
	"os"
	"strings"
	"testing"

	"saru/internal/syncd/settings"
	"saru/internal/syncd/source"
	"saru/syncproto/peer"
	"saru/test/need"
)

// Whether the table has a fixed size or grows, it never exceeds 2^conn_tab_bits buckets.
func TestCheckAdvisesALargerTable(t *testing.T) {
	need.IPVS(t, need.CountedClock)
	need.Core(t)
	var out bytes.Buffer
	must(t, Check(&out, &settings.Settings{
		Node: "d1", Source: source.SourceDaemon, Limit: 5,
		UDP: peer.UDPConfig{Interface: &net.Interface{Name: "lo"}, Group: peer.DefaultGroup},
	}))
	bits, err := os.ReadFile("/sys/module/ip_vs/parameters/conn_tab_bits")
	must(t, err)
	if small := string(bits) == "12\n"; strings.Contains(out.String(), "conn_tab_bits=20") != small {
		t.Errorf("conn_tab_bits is %s, and check says:\n%s", bytes.TrimSpace(bits), &out)
	}
}
