package ipvs

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync/atomic"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"saru/internal/nl"
)

// A tapGuard is an nftables table that keeps other local processes from sending to the tap.
//
//	table ip <interface> {
//	  chain guard {
//	    type filter hook output priority -400; policy accept;
//	    meta oiftype ether accept
//	    meta skuid >= 0 oifname <interface> drop
//	    ip daddr <group> oifname "lo" udp dport <inject port> meta skuid != <ours> drop
//	  }
//	}
//
// The kernel's own sockets have no user: "meta skuid" then matches nothing,
// so the master thread passes the second rule. Every packet that IPVS forwards comes
// through this chain, and nearly all leave at the first: neither a TUN interface nor lo is Ethernet.
type tapGuard struct {
	iface          string
	injectPort     uint16
	installedChain atomic.Pointer[nl.NftChain]
}

const guardChainName = "guard"

func (g *tapGuard) table() *nftables.Table {
	return &nftables.Table{Name: g.iface, Family: nftables.TableFamilyIPv4}
}

// install replaces the table, in one transaction.
func (g *tapGuard) install() error {
	c, err := nftables.New()
	if err != nil {
		return fmt.Errorf("guard: %w", err)
	}
	t := c.AddTable(g.table())
	c.DelTable(t)
	t = c.AddTable(g.table())
	priority := nftables.ChainPriority(-400)
	chain := c.AddChain(&nftables.Chain{
		Name: guardChainName, Table: t, Type: nftables.ChainTypeFilter,
		Hooknum: nftables.ChainHookOutput, Priority: &priority,
	})
	uid := binaryutil.NativeEndian.PutUint32(uint32(os.Geteuid()))
	drop := &expr.Verdict{Kind: expr.VerdictDrop}
	c.AddRule(&nftables.Rule{Table: t, Chain: chain, Exprs: []expr.Any{
		&expr.Meta{Key: expr.MetaKeyOIFTYPE, Register: 1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: binaryutil.NativeEndian.PutUint16(unix.ARPHRD_ETHER)},
		&expr.Verdict{Kind: expr.VerdictAccept},
	}})
	c.AddRule(&nftables.Rule{Table: t, Chain: chain, Exprs: []expr.Any{
		&expr.Meta{Key: expr.MetaKeySKUID, Register: 1},
		&expr.Cmp{Op: expr.CmpOpGte, Register: 1, Data: []byte{0, 0, 0, 0}},
		&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: 1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: paddedInterfaceName(g.iface)},
		drop,
	}})
	c.AddRule(&nftables.Rule{Table: t, Chain: chain, Exprs: []expr.Any{
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: 16, Len: 4},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: syncMulticastGroup.AsSlice()},
		&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: 1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: paddedInterfaceName("lo")},
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte{unix.IPPROTO_UDP}},
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: binary.BigEndian.AppendUint16(nil, g.injectPort)},
		&expr.Meta{Key: expr.MetaKeySKUID, Register: 1},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: uid},
		drop,
	}})
	if err := c.Flush(); err != nil {
		return fmt.Errorf("guard: %w", err)
	}
	installed, err := nl.ReadNftChain(g.table(), guardChainName)
	g.installedChain.Store(&installed)
	return err
}

// isIntact reports whether the table is still as it was installed.
func (g *tapGuard) isIntact() (bool, error) {
	now, err := nl.ReadNftChain(g.table(), guardChainName)
	installed := g.installedChain.Load()
	return installed != nil && now.IsUnchangedSince(*installed), err
}

// remove deletes the table if it is there.
func (g *tapGuard) remove() error {
	c, err := nftables.New()
	if err != nil {
		return fmt.Errorf("guard: %w", err)
	}
	c.DelTable(g.table())
	if err := c.Flush(); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("guard: %w", err)
	}
	return nil
}

func paddedInterfaceName(name string) []byte {
	b := make([]byte, unix.IFNAMSIZ)
	copy(b, name)
	return b
}
