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
type Guard struct {
	conn    *nftables.Conn
	table   *nftable.Table
	devices []string
	// exists is set if the kernel has had the table, and Set has not removed it since.
	exists bool
}

// OpenGuard adopts the table that an earlier process left, and changes nothing.
func OpenGuard() (*Guard, error) {
	conn, err := nftables.New(nftables.AsLasting())
	if err != nil {
		return nil, err
	}
	_, err = conn.ListTableOfFamily(tableName, nftables.TableFamilyIPv4)
	return &Guard{conn: conn, table: nftable.New(nftables.TableFamilyIPv4, tableName), exists: err == nil}, nil
}

// Close closes the socket. It leaves the table; Set removes that.
func (g *Guard) Close() error { return g.conn.CloseLasting() }

// Set guards these interfaces, and repairs the table. It is cheap if nothing has changed.
func (g *Guard) Set(devices []string) (err error) {
	if len(devices) == 0 {
		if g.exists {
			err = g.table.Remove(g.conn)
		}
		g.exists = err != nil
		return err
	}
	if isIntact, _ := g.table.IsIntact(g.conn); isIntact && slices.Equal(devices, g.devices) {
		return nil
	}
	var firstPort uint16
	if _, err := fmt.Sscan(sysctl.Value("net/ipv4/ip_local_port_range"), &firstPort); err != nil {
		return fmt.Errorf("read net.ipv4.ip_local_port_range: %w", err)
	}
	if err := g.table.Replace(g.conn, describeTable(devices, firstPort)); err != nil {
		return err
	}
	g.devices = devices
	g.exists = true
	return nil
}

func describeTable(devices []string, firstEphemeralPort uint16) nftable.Content {
	// The input chain comes behind IPVS, so it costs the clients' packets nothing. The forward chain
	// comes before IPVS gives replies a virtual address.
	const afterIPVS = 110
	input := newBaseChain("input", nftables.ChainHookInput, afterIPVS)
	forward := newBaseChain("forward", nftables.ChainHookForward, *nftables.ChainPriorityFilter)
	answers := nftable.Chain{Chain: &nftables.Chain{Name: "answers"}, Rules: listAnswerRules(firstEphemeralPort)}
	hasLocalSource := nftable.Rule{
		&expr.Fib{Register: 1, FlagSADDR: true, ResultADDRTYPE: true},
		&expr.Cmp{Register: 1, Data: binary.NativeEndian.AppendUint32(nil, unix.RTN_LOCAL)},
	}
	// The host's own broadcasts and multicasts come back to it by the interface.
	isUnicast := nftable.MatchMeta(expr.MetaKeyPKTTYPE, unix.PACKET_HOST)
	toAnswers := nftable.Rule{&expr.Verdict{Kind: expr.VerdictGoto, Chain: answers.Name}}
	for _, device := range devices {
		name := make([]byte, unix.IFNAMSIZ)
		copy(name, device)
		arrives := nftable.MatchMeta(expr.MetaKeyIIFNAME, name...)
		// With br_netfilter the hook also sees bridged frames, such as the answers of a guest that is a real server.
		leavesElsewhere := nftable.Rule{&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: 1}, &expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: name}}
		input.Rules = append(input.Rules, slices.Concat(arrives, isUnicast, hasLocalSource, toAnswers))
		forward.Rules = append(forward.Rules, slices.Concat(arrives, leavesElsewhere, hasLocalSource, verdict(expr.VerdictDrop)))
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
		slices.Concat(isProto(unix.IPPROTO_TCP), nftable.MatchBits(flagsOffset, syn|ack, syn), verdict(expr.VerdictDrop)),
		slices.Concat(isProto(unix.IPPROTO_TCP), verdict(expr.VerdictAccept)),
		slices.Concat(isProto(unix.IPPROTO_ICMP), verdict(expr.VerdictAccept)),
		slices.Concat(isProto(unix.IPPROTO_UDP), isToCaller, verdict(expr.VerdictAccept)),
		slices.Concat(isProto(unix.IPPROTO_SCTP), isToCaller, verdict(expr.VerdictAccept)),
		verdict(expr.VerdictDrop),
	}
}

func newBaseChain(name string, hook *nftables.ChainHook, priority nftables.ChainPriority) nftable.Chain {
	return nftable.Chain{Chain: &nftables.Chain{Name: name, Type: nftables.ChainTypeFilter, Hooknum: hook, Priority: &priority}}
}

func verdict(kind expr.VerdictKind) nftable.Rule { return nftable.Rule{&expr.Verdict{Kind: kind}} }
