package meter

import (
	"encoding/binary"
	"errors"
	"net/netip"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nftable"
	"saru/internal/saru/settings"
)

const (
	counterTableSuffix = "-traffic"
	counterChain       = "count_clients"
	clientGroupSet     = "clients"
	// counterPriority is before the firewall and IPVS, so that all packets which arrive are counted.
	counterPriority = -10
)

// A Counter stands in for a Meter where bpf(2) is not permitted. Every packet passes its chain. It is
// not safe for concurrent use.
//
//	table inet saru-traffic {
//		chain count_clients { iif != lo ip daddr @vips4 jhash ip saddr mod 64 @clients }
//	}
//
// Each element of @clients has a counter. The table drops nothing, and keeps no state per client.
type Counter struct {
	table   *nftable.Table
	vips    []netip.Prefix
	fitPort uint16
	counts  Counts
}

// OpenCounter installs the counter of the share whose filter would have that name on a LAN. It
// leaves out TCP to fitPort, unless that is 0, since a balancer goes on checking a drained director.
func OpenCounter(tableName string, vips []netip.Prefix, fitPort uint16) (*Counter, error) {
	c := &Counter{table: nftable.New(nftables.TableFamilyINet, tableName+counterTableSuffix), vips: vips, fitPort: fitPort}
	return c, c.install()
}

// Read implements PacketCounter. There is a gap if the table had to be installed again, for other
// addresses or because another program changed it.
func (c *Counter) Read(vips []netip.Prefix, _ bool) (_ Counts, hasGap bool, err error) {
	before := c.counts
	err = c.readCounts()
	isIntact := err == nil
	if isIntact && c.counts == before {
		// Counts that grow need no further proof.
		isIntact, _ = c.table.IsIntact(new(nftables.Conn))
	}
	if isIntact && slices.Equal(vips, c.vips) {
		return c.counts, false, nil
	}
	former := c.vips
	c.vips = vips
	if err = c.install(); err != nil {
		c.vips = former
	}
	return c.counts, true, err
}

func (c *Counter) clientGroups() *nftables.Set {
	s := &nftables.Set{Table: c.table.Table, Name: clientGroupSet, KeyType: nftables.TypeMark, KeyByteOrder: binaryutil.NativeEndian}
	// With a size the kernel takes a fixed hash table, whose lookup is faster (nft_hash_fast_estimate).
	s.Size = ClientGroups
	s.Counter = true
	return s
}

func (c *Counter) readCounts() error {
	elements, err := new(nftables.Conn).GetSetElements(c.clientGroups())
	if err != nil {
		return err
	}
	var counts Counts
	found := 0
	for _, e := range elements {
		if len(e.Key) == 4 && binary.NativeEndian.Uint32(e.Key) < ClientGroups && e.Counter != nil {
			counts[binary.NativeEndian.Uint32(e.Key)] = e.Counter.Packets
			found++
		}
	}
	if found != ClientGroups {
		return errors.New("counters are missing")
	}
	c.counts = counts
	return nil
}

// install replaces the table in one transaction. The counters go on from their last reading.
func (c *Counter) install() error {
	groups, counters := c.clientGroups(), make([]nftables.SetElement, ClientGroups)
	for i := range counters {
		counters[i] = nftables.SetElement{Key: binary.NativeEndian.AppendUint32(nil, uint32(i)), Counter: &expr.Counter{Packets: c.counts[i]}}
	}
	sets := []nftable.Set{{Set: groups, Elements: counters}}
	chain := nftable.Chain{Chain: &nftables.Chain{
		Name: counterChain, Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookInput, Priority: nftables.ChainPriorityRef(counterPriority),
	}}
	if c.fitPort != 0 {
		chain.Rules = append(chain.Rules, nftable.Rule{
			&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1},
			&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte{unix.IPPROTO_TCP}},
			&expr.Payload{Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2, DestRegister: 1},
			&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: binary.BigEndian.AppendUint16(nil, c.fitPort)},
			&expr.Verdict{Kind: expr.VerdictAccept},
		})
	}
	for _, family := range []struct {
		set                   string
		keyType               nftables.SetDatatype
		protocol              byte
		sourceOffset, addrLen uint32
	}{{"vips4", nftables.TypeIPAddr, unix.NFPROTO_IPV4, 12, 4}, {"vips6", nftables.TypeIP6Addr, unix.NFPROTO_IPV6, 8, 16}} {
		ranges := nftable.RangesOfFamily(c.vips, family.protocol == unix.NFPROTO_IPV4)
		if len(ranges) == 0 {
			continue
		}
		isVIP, needed := c.matchVIP(&nftables.Set{Name: family.set, KeyType: family.keyType}, ranges)
		sets = append(sets, needed...)
		const hashReg, groupReg = unix.NFT_REG32_01, unix.NFT_REG32_03
		hashClient := nftable.Rule{
			&expr.Meta{Key: expr.MetaKeyNFPROTO, Register: 1},
			&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte{family.protocol}},
			&expr.Payload{Base: expr.PayloadBaseNetworkHeader, Offset: family.sourceOffset + family.addrLen, Len: family.addrLen, DestRegister: 1},
			isVIP,
			&expr.Meta{Key: expr.MetaKeyIIF, Register: 1},
			&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: binary.NativeEndian.AppendUint32(nil, loopbackIndex)},
			&expr.Payload{Base: expr.PayloadBaseNetworkHeader, Offset: family.sourceOffset, Len: family.addrLen, DestRegister: 2},
			&expr.Hash{Type: expr.HashTypeJenkins, SourceRegister: 2, DestRegister: hashReg, Length: family.addrLen, Modulus: ClientGroups, Seed: 1},
		}
		count := nftable.Rule{&expr.Lookup{SourceRegister: groupReg, SetName: groups.Name}}
		chain.Rules = append(chain.Rules, slices.Concat(hashClient, nftable.ListAsMark(hashReg, groupReg), count))
	}
	return c.table.Replace(new(nftables.Conn), nftable.Content{Sets: sets, Chains: []nftable.Chain{chain}})
}

// matchVIP returns the cheapest test of whether register 1 has one of the addresses that ranges
// covers: a comparison, or else a lookup in a hash table, or else in a tree. It returns set if the test
// needs it.
func (c *Counter) matchVIP(set *nftables.Set, ranges []nftable.Range) (expr.Any, []nftable.Set) {
	var elements []nftables.SetElement
	for _, p := range c.vips {
		if p.Addr().BitLen() == int(set.KeyType.Bytes)*8 {
			elements, set.Interval = append(elements, nftables.SetElement{Key: p.Addr().AsSlice()}), set.Interval || !p.IsSingleIP()
		}
	}
	switch {
	case set.Interval:
		elements = nftable.RangeElements(ranges)
	case len(elements) == 1:
		return &expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: elements[0].Key}, nil
	default:
		set.Size = uint32(len(elements))
	}
	return &expr.Lookup{SourceRegister: 1, SetName: set.Name}, []nftable.Set{{Set: set, Elements: elements}}
}

// Close removes the table.
func (c *Counter) Close() error { return c.table.Remove(new(nftables.Conn)) }

// RemoveUnneededCounters removes the counters that an earlier process has left, except those for
// the given names of OpenCounter. It returns what it has removed.
func RemoveUnneededCounters(needed []string) (removed []string, err error) {
	return nftable.RemoveLeftovers(func(table string) bool {
		name, isCounter := strings.CutSuffix(table, counterTableSuffix)
		id, isOurs := strings.CutPrefix(name, settings.TablePrefix)
		return isCounter && isOurs && strings.Trim(id, "-0123456789") == "" && !slices.Contains(needed, name)
	})
}
