package main

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"saru/internal/kernel/revocation"
)

func TestOnlySilentDirectorsLeaseIsRevoked(t *testing.T) {
	s := newCalmSite(t, "mode = 'auto'\n"+namedPortKey)
	s.run(s.switchNS, fmt.Sprintf("nft add table bridge watch ; add chain bridge watch frames { type filter hook prerouting priority 0 ; } ; "+
		"add rule bridge watch frames ip ttl %d ip length %d udp dport %d counter", revocation.TTL, revocation.PacketSize, heartbeatPort))
	hasSeenRevocation := func() bool {
		return !strings.Contains(s.run(s.switchNS, "nft list table bridge watch"), "packets 0 ")
	}
	d2 := s.nodes[1]
	s.stopCleanly(d2)
	d2.start()
	d2.await(hasState("ready"))
	s.awaitSettled()
	if hasSeenRevocation() {
		t.Fatal("a planned restart has caused a revocation")
	}

	d2.signal(syscall.SIGSTOP)
	defer d2.signal(syscall.SIGCONT)
	s.eventually("the successor floods a revocation", func() string {
		if hasSeenRevocation() {
			return ""
		}
		return "the switch has seen none"
	})
}
