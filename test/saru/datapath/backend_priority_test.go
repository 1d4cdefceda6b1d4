package main

import (
	"testing"

	"saru/test/need"
)

func TestAutoBackendLeavesBPFWhenFirewallSetsPriority(t *testing.T) {
	need.BPF(t)
	need.Long(t)
	for _, mode := range []string{"flood", "forward"} {
		t.Run(mode, func(t *testing.T) {
			l := newAddressLab(t, "backend = 'auto'\nmode = '"+mode+"'")
			l.start()
			shaped, plain := l.nodes[0], l.nodes[1]
			l.awaitAnswers(2, vip4)
			shaped.awaitBackend("bpf", "allow it")
			l.script(shaped.ns, `nft 'table inet qos { chain c { type filter hook prerouting priority mangle; meta priority set "1:10"; }; }'`)
			l.awaitAnswers(2, vip4)
			shaped.awaitBackend("nftables", "sets the priority")
			plain.awaitBackend("bpf", "allow it")
		})
	}
}
