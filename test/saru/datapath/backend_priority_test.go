package datapath

import (
	"testing"

	"saru/test/need"
	"saru/test/saru/sarulab"
)

func TestAutoBackendLeavesBPFWhenFirewallSetsPriority(t *testing.T) {
	need.BPF(t)
	need.Long(t)
	for _, mode := range []string{"flood", "forward"} {
		t.Run(mode, func(t *testing.T) {
			l := sarulab.NewAddressLab(t, "backend = 'auto'\nmode = '"+mode+"'")
			l.Start()
			shaped, plain := l.Nodes[0], l.Nodes[1]
			l.AwaitAnswers(2, sarulab.VIP4)
			shaped.AwaitBackend("bpf", "allow it")
			l.Script(shaped.NS, `nft 'table inet qos { chain c { type filter hook prerouting priority mangle; meta priority set "1:10"; }; }'`)
			l.AwaitAnswers(2, sarulab.VIP4)
			shaped.AwaitBackend("nftables", "sets the priority")
			plain.AwaitBackend("bpf", "allow it")
		})
	}
}

// In mode forward every frame to the interface's own MAC needs the accept tag.
func TestAutoBackendServesPacketsThatAreRedirectedToVIP(t *testing.T) {
	need.BPF(t)
	need.Long(t)
	need.Variation(t)
	l := sarulab.NewAddressLab(t, "backend = 'auto'\nmode = 'forward'")
	l.Start()
	l.AwaitAnswers(2, sarulab.VIP4)
	d := l.Nodes[0]
	d.AwaitBackend("bpf", "allow it")
	l.Script(d.NS, `nft 'table ip redirect_in { chain c { type nat hook prerouting priority dstnat; ip daddr %s tcp dport 80 dnat to %s; }; }'`, d.Addr, sarulab.VIP4)
	l.AwaitAnswers(1, d.Addr)
	d.AwaitBackend("nftables", "redirects them")
}
