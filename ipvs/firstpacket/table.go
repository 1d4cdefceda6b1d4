package firstpacket

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"saru/internal/nl"
)

// tableName is fixed, as a network namespace has one syncd.
const (
	tableName = "syncd_defer"
	chainName = "held"
)

// chainPriority is after all filters, so that packets which they drop are not held.
const chainPriority = 200

// These are registers of nf_tables. Those below 8 have 16 bytes, the others 4.
const (
	addrRegister = 1
	// portRegisterIPv4 and portRegisterIPv6 directly follow an IPv4 or IPv6 address in
	// addrRegister.
	portRegisterIPv4 = 9
	portRegisterIPv6 = 12
)

func nftTable() *nftables.Table {
	return &nftables.Table{Name: tableName, Family: nftables.TableFamilyINet}
}

func targetSet(t *nftables.Table, ipv6 bool) *nftables.Set {
	name, addr := "targets4", nftables.TypeIPAddr
	if ipv6 {
		name, addr = "targets6", nftables.TypeIP6Addr
	}
	return &nftables.Set{
		Table: t, Name: name, Concatenation: true,
		KeyType: nftables.MustConcatSetType(addr, nftables.TypeInetService),
	}
}

// installTable replaces the table by one whose sets are empty.
func installTable(queue uint16) error {
	c, err := nftables.New()
	if err != nil {
		return fmt.Errorf("defer: %w", err)
	}
	t := c.AddTable(nftTable())
	c.DelTable(t)
	t = c.AddTable(nftTable())
	prio := nftables.ChainPriority(chainPriority)
	chain := c.AddChain(&nftables.Chain{
		Name: chainName, Table: t, Type: nftables.ChainTypeFilter,
		Hooknum: nftables.ChainHookPostrouting, Priority: &prio,
	})
	for _, ipv6 := range []bool{false, true} {
		s := targetSet(t, ipv6)
		if err := c.AddSet(s, nil); err != nil {
			return fmt.Errorf("defer: set %s: %w", s.Name, err)
		}
		c.AddRule(&nftables.Rule{Table: t, Chain: chain, Exprs: queueRule(s, ipv6, queue)})
	}
	if err := c.Flush(); err != nil {
		return fmt.Errorf("defer: table %s: %w", tableName, err)
	}
	return nil
}

func queueRule(s *nftables.Set, ipv6 bool, queue uint16) []expr.Any {
	family, offset, size, port := byte(unix.NFPROTO_IPV4), uint32(16), uint32(4), uint32(portRegisterIPv4)
	if ipv6 {
		family, offset, size, port = unix.NFPROTO_IPV6, 24, 16, portRegisterIPv6
	}
	const finSynRstAck, syn = 0x17, 0x02
	return []expr.Any{
		&expr.Meta{Key: expr.MetaKeyNFPROTO, Register: addrRegister},
		&expr.Cmp{Op: expr.CmpOpEq, Register: addrRegister, Data: []byte{family}},
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: addrRegister},
		&expr.Cmp{Op: expr.CmpOpEq, Register: addrRegister, Data: []byte{unix.IPPROTO_TCP}},
		&expr.Payload{DestRegister: addrRegister, Base: expr.PayloadBaseTransportHeader, Offset: 13, Len: 1},
		&expr.Bitwise{SourceRegister: addrRegister, DestRegister: addrRegister, Len: 1, Mask: []byte{finSynRstAck}, Xor: []byte{0}},
		&expr.Cmp{Op: expr.CmpOpEq, Register: addrRegister, Data: []byte{syn}},
		&expr.Fib{Register: addrRegister, FlagSADDR: true, ResultADDRTYPE: true},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: addrRegister, Data: binary.NativeEndian.AppendUint32(nil, unix.RTN_LOCAL)},
		&expr.Payload{DestRegister: addrRegister, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: size},
		&expr.Payload{DestRegister: port, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2},
		&expr.Lookup{SourceRegister: addrRegister, SetName: s.Name, SetID: s.ID},
		&expr.Queue{Num: queue, Total: 1, Flag: expr.QueueFlagBypass},
	}
}

// targetSetElement encodes a target as a set element.
func targetSetElement(target netip.AddrPort) nftables.SetElement {
	key := target.Addr().AsSlice()
	key = binary.BigEndian.AppendUint16(key, target.Port())
	return nftables.SetElement{Key: append(key, 0, 0)}
}

// updateTargets adds and removes targets.
func updateTargets(add, remove []netip.AddrPort) error {
	c, err := nftables.New()
	if err != nil {
		return fmt.Errorf("defer: %w", err)
	}
	for _, ipv6 := range []bool{false, true} {
		s := targetSet(nftTable(), ipv6)
		elements := func(of []netip.AddrPort) (out []nftables.SetElement) {
			for _, t := range of {
				if t.Addr().Is6() == ipv6 {
					out = append(out, targetSetElement(t))
				}
			}
			return out
		}
		if e := elements(add); len(e) > 0 {
			err = errors.Join(err, c.SetAddElements(s, e))
		}
		if e := elements(remove); len(e) > 0 {
			err = errors.Join(err, c.SetDeleteElements(s, e))
		}
	}
	if err == nil {
		err = c.Flush()
	}
	if err != nil {
		return fmt.Errorf("defer: targets of table %s: %w", tableName, err)
	}
	return nil
}

// countTargets returns the number of targets in the table, or -1 if its rules were flushed or
// changed.
func countTargets(installed nl.NftChain) (targets int, err error) {
	c, err := nftables.New()
	if err != nil {
		return 0, fmt.Errorf("defer: %w", err)
	}
	now, err := nl.ReadNftChain(nftTable(), chainName)
	if err == nil && !now.IsUnchangedSince(installed) {
		return -1, nil
	}
	for _, ipv6 := range []bool{false, true} {
		var e []nftables.SetElement
		if err == nil {
			e, err = c.GetSetElements(targetSet(nftTable(), ipv6))
		}
		targets += len(e)
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return -1, nil
	case err != nil:
		return 0, fmt.Errorf("defer: read table %s: %w", tableName, err)
	}
	return targets, nil
}

// removeTable deletes the table if it is there.
func removeTable() error {
	c, err := nftables.New()
	if err != nil {
		return fmt.Errorf("defer: %w", err)
	}
	c.DelTable(nftTable())
	if err := c.Flush(); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("defer: table %s: %w", tableName, err)
	}
	return nil
}
