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
