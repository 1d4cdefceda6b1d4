package lease

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"saru/internal/kernel/revocation"
	"saru/test/lib/sarulab"
)

func TestOnlySilentDirectorsLeaseIsRevoked(t *testing.T) {
	s := sarulab.NewCalmPair(t, "mode = 'flood'\n"+sarulab.NamedPortKey)
	s.RunIn(s.SwitchNS, fmt.Sprintf("nft add table bridge watch ; add chain bridge watch frames { type filter hook prerouting priority 0 ; } ; "+
		"add rule bridge watch frames ip ttl %d ip length %d udp dport %d counter", revocation.TTL, revocation.PacketSize, sarulab.HeartbeatPort))
	hasSeenRevocation := func() bool {
		return !strings.Contains(s.RunIn(s.SwitchNS, "nft list table bridge watch"), "packets 0 ")
	}
	d2 := s.Nodes[1]
	s.StopCleanly(d2)
	d2.Start()
	d2.Await(sarulab.HasState("ready"))
	s.AwaitSettled()
	if hasSeenRevocation() {
		t.Fatal("a planned restart has caused a revocation")
	}

	d2.Signal(syscall.SIGSTOP)
	defer d2.Signal(syscall.SIGCONT)
	s.Eventually("the successor floods a revocation", func() string {
		if hasSeenRevocation() {
			return ""
		}
		return "the switch has seen none"
	})
}
