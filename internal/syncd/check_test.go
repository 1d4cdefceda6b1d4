package syncd

import (
	"bytes"
	"net"
	"strings"
	"testing"

	"saru/internal/config"
	"saru/internal/syncd/settings"
	"saru/internal/syncd/source"
	"saru/ipvs"
	"saru/syncproto/peer"
	"saru/test/fixture/syncdtest"
	"saru/test/need"
)

func TestTableVerdict(t *testing.T) {
	for _, grows := range []bool{false, true} {
		if s := tableVerdict(1<<12, grows); !strings.Contains(s, "conn_tab_bits=20") {
			t.Errorf("the kernel's default, grows %t: %s", grows, s)
		}
		if s := tableVerdict(1<<20, grows); strings.Contains(s, "conn_tab_bits") {
			t.Errorf("a large table, grows %t: %s", grows, s)
		}
	}
}

// Check names the obstacle, or else describes IPVS's table.
func TestCheck(t *testing.T) {
	need.Kernel(t, need.CountedClock)
	var out bytes.Buffer
	err := Check(&out, &settings.Settings{Node: "d1", Source: source.SourceDaemon, Limit: 5, UDP: peer.UDPConfig{Interface: &net.Interface{Name: "lo"}, Group: peer.DefaultGroup}})
	if c, dialErr := ipvs.Dial(); dialErr == nil {
		c.Close()
		if err != nil || !strings.Contains(out.String(), "buckets") || !strings.Contains(out.String(), "sync threads") {
			t.Errorf("%v: %s", err, out.String())
		}
		return
	}
	if !config.IsNotReady(err) || !strings.Contains(err.Error(), "IPVS") || !strings.Contains(out.String(), "node d1") {
		t.Errorf("%v: %s", err, out.String())
	}
}

func TestCheckNamesAMissingInterface(t *testing.T) {
	s := &settings.Settings{UDP: peer.UDPConfig{Interface: &net.Interface{Name: "nope0"}, Group: peer.DefaultGroup}}
	syncdtest.WantLate(t, Check(t.Output(), s), `sync.interface "nope0" does not exist`)
}
