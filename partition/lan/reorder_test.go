package lan

import (
	"net"
	"os/exec"
	"strings"
	"testing"

	"saru/test/need"
)

// With reorder_hdr off a VLAN interface leaves its tag in each frame. Neither the packet
// sockets nor the BPF program find their headers then.
func TestVLANThatKeepsItsTagIsRefused(t *testing.T) {
	need.Long(t)
	need.Guest(t, need.Plain) // Not every machine's kernel has VLAN interfaces.
	inNamespace(t, func(t *testing.T) {
		run := func(script string) {
			if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
				t.Errorf("%s: %v: %s", script, err, out)
			}
		}
		run("ip link add outer up link eth0 type vlan id 7; ip link add inner up link outer type vlan id 8")
		ifi, err := net.InterfaceByName("inner")
		must(t, err)
		cfg := config()
		cfg.Interface = ifi.Name
		l, err := Open(cfg)
		must(t, err)
		defer l.Close()
		if why, err := WhyUnusable(ifi, true); why != "" || err != nil {
			t.Errorf("an ordinary VLAN %s, %v", why, err)
		}
		for _, name := range []string{"inner", "outer"} {
			run("ip link set " + name + " type vlan reorder_hdr off")
			cure := "ip link set " + name + " type vlan reorder_hdr on"
			if why, err := WhyUnusable(ifi, false); !strings.Contains(why, cure) || err != nil {
				t.Errorf("%s keeps its tag, and the reason is %q, %v", name, why, err)
			}
			if is, err := l.Link(); !strings.Contains(is, "reorder_hdr") || err != nil {
				t.Errorf("%s keeps its tag, and the link is %q, %v", name, is, err)
			}
			run(cure)
		}
	})
}
