package owncalls

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nftable"
	"saru/internal/kernel/sysctl"
)

const tableName = "saru_calls"

// A Guard drops the packets that arrive with a local source address, unless they can be answers. So
// accept_local lets no other host open a connection in this host's name, or have a packet routed
// in it. A Guard is not safe for concurrent use.
type Guard struct{ table *nftable.Keeper }

// NewGuard changes nothing. Set replaces or removes the table that an earlier process left.
func NewGuard() *Guard { return &Guard{nftable.NewKeeper(nftables.TableFamilyIPv4, tableName)} }

// Close closes the socket. It leaves the table; Set removes that.
func (g *Guard) Close() error { return g.table.Close() }

// Set guards these interfaces, and repairs the table. It is cheap if nothing has changed.
func (g *Guard) Set(devices []string) error {
	if len(devices) == 0 {
		return g.table.Remove()
	}
	version := fmt.Sprint(devices)
	if isCurrent, _ := g.table.Has(version); isCurrent {
		return nil
	}
	var firstPort uint16
	if _, err := fmt.Sscan(sysctl.Value("net/ipv4/ip_local_port_range"), &firstPort); err != nil {
		return fmt.Errorf("read net.ipv4.ip_local_port_range: %w", err)
	}
	return g.table.Set(version, func() nftable.Content { return describeTable(devices, firstPort) })
}

func describeTable(devices []string, firstEphemeralPort uint16) nftable.Content {
	// The input chain comes behind IPVS, so it costs the clients' packets nothing. The forward chain
	// comes before IPVS gives replies a virtual address.
	const afterIPVS = 110
	input := nftable.NewFilterChain("input", nftables.ChainHookInput, afterIPVS)
	forward := nftable.NewFilterChain("forward", nftables.ChainHookForward, *nftables.ChainPriorityFilter)
	answers := nftable.NewRegularChain("answers", listAnswerRules(firstEphemeralPort)...)
	hasLocalSource := nftable.MatchLocalSource()
	// The host's own broadcasts and multicasts come back to it by the interface.
	isUnicast := nftable.MatchMeta(expr.MetaKeyPKTTYPE, unix.PACKET_HOST)
	for _, device := range devices {
		name := nftable.PadName(device)
		arrives := nftable.MatchMeta(expr.MetaKeyIIFNAME, name...)
		// With br_netfilter the hook also sees bridged frames, such as the answers of a guest that is a real server.
		leavesElsewhere := nftable.Rule{&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: 1}, &expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: name}}
		input.Rules = append(input.Rules, slices.Concat(arrives, isUnicast, hasLocalSource, nftable.GoTo(answers.Name)))
		forward.Rules = append(forward.Rules, slices.Concat(arrives, leavesElsewhere, hasLocalSource, nftable.Drop()))
	}
	return nftable.Content{Chains: []nftable.Chain{answers, input, forward}}
}

// listAnswerRules returns the rules that accept only answers. They do not ask for a virtual address,
// because the operator's NAT may have given an answer any local source by now.
func listAnswerRules(firstEphemeralPort uint16) []nftable.Rule {
	const dstPortOffset, flagsOffset, syn, ack = 2, 13, 0x02, 0x10
	isProto := func(proto byte) nftable.Rule { return nftable.MatchMeta(expr.MetaKeyL4PROTO, proto) }
	isToCaller := nftable.MatchBytes(expr.PayloadBaseTransportHeader, dstPortOffset, expr.CmpOpGte, binary.BigEndian.AppendUint16(nil, firstEphemeralPort)...)
	return []nftable.Rule{
		slices.Concat(isProto(unix.IPPROTO_TCP), nftable.MatchBits(flagsOffset, syn|ack, syn), nftable.Drop()),
		slices.Concat(isProto(unix.IPPROTO_TCP), nftable.Accept()),
		slices.Concat(isProto(unix.IPPROTO_ICMP), nftable.Accept()),
		slices.Concat(isProto(unix.IPPROTO_UDP), isToCaller, nftable.Accept()),
		slices.Concat(isProto(unix.IPPROTO_SCTP), isToCaller, nftable.Accept()),
		nftable.Drop(),
	}
}
