package guard

import (
	"errors"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nftable"
)

// newInputLayout returns the layout that drops the TCP segments which neither IPVS nor a socket
// takes, and which the host would answer with a reset without ACK.
func newInputLayout(table *nftable.Table, delay time.Duration, capacity uint32) *layout {
	l := &layout{table: table, delay: delay, capacity: capacity}
	exemptions := append([]rule{matchLoopback(expr.MetaKeyIIFTYPE)}, nftable.MatchAnySocket()...)
	var rules []rule
	for _, v := range []ipVersion{ipv4, ipv6} {
		addrLen := v.addrType.Bytes
		portsReg := keyReg + addrLen/2
		// The acknowledgement number would be the reset's sequence number: see answerFields.
		key := rule{
			&expr.Payload{DestRegister: keyReg, Base: network, Offset: v.sourceOffset + addrLen, Len: addrLen},
			&expr.Payload{DestRegister: keyReg + addrLen/4, Base: network, Offset: v.sourceOffset, Len: addrLen},
			&expr.Payload{DestRegister: portsReg, Base: transport, Offset: 0, Len: 2},
			&expr.Payload{DestRegister: portsReg + 1, Base: transport, Offset: 2, Len: 2},
			&expr.Payload{DestRegister: portsReg + 2, Base: transport, Offset: tcpACKOffset, Len: 4},
		}
		rules = append(rules, slices.Concat(
			nftable.MatchMeta(expr.MetaKeyNFPROTO, v.nfproto), nftable.MatchMeta(expr.MetaKeyL4PROTO, unix.IPPROTO_TCP),
			nftable.MatchBits(tcpFlagsOffset, rst|ack, ack), l.addHoldChain(v.name, v, key, memoryAfterDelay, exemptions...)))
	}
	l.addChain(&nftables.Chain{Name: "input", Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookInput, Priority: nftables.ChainPriorityRef(nftable.BehindIPVS)}, rules)
	return l
}

// SetHook moves the table to the input hook, or back to the output hook, where it begins. At the input
// hook it protects only TCP, at ports without a listener. Delays that have begun start again. If the
// kernel refuses the input hook, as it does without nft_socket, the table stays at the other for good.
func (g *Guard) SetHook(isAtInput bool) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	wanted := g.atOutput
	if isAtInput && g.atInput != nil {
		wanted = g.atInput
	}
	if g.nft == nil || wanted == g.layout {
		return nil
	}
	g.layout = wanted
	err := g.write()
	if err != nil && wanted == g.atInput {
		g.atInput = nil
		g.layout = g.atOutput
		return errors.Join(err, g.write())
	}
	return err
}
