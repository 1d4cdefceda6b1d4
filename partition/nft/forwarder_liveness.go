package nft

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/sock"
)

// The element of the set "live" shows a Forwarder's rules that their process is alive. A frame on lo
// renews it. A transaction would harm the host's nft, which begins to read the ruleset again after
// each (nft_cache_update in its src/cache.c). The Filter's lease cannot serve, since no table sees
// another table's sets.

// livenessEtherType is for local experiments (IEEE Std 802). No IP firewall sees such a frame, and
// only a process with CAP_NET_RAW can send one.
const livenessEtherType = 0x88b6

// livenessMAC returns the frame's destination, which keeps the shares apart.
func (c *Config) livenessMAC() []byte { return []byte{2, 's', 'a', 'r', 'u', byte(c.ShareID)} }

// livenessElements returns the only element of the set "live".
func (c *Config) livenessElements() []nftables.SetElement {
	return []nftables.SetElement{{Key: nativeUint32(0), Timeout: c.RoutesTTL()}}
}

// matchRoutesExpired matches when Set has not been called for Config.RoutesTTL.
func (f *forwarderTable) matchRoutesExpired() exprs {
	return append(loadConstantKey(0), notInSet(f.liveness, keyReg))
}

// livenessChain returns the chain that consumes the frames. Other packets pass after one comparison.
func (f *forwarderTable) livenessChain() chain {
	return chain{name: "renewal", hook: nftables.ChainHookIngress, priority: leaseChainPriority, device: "lo", rules: []exprs{rule(
		matchMeta(expr.MetaKeyPROTOCOL, binary.BigEndian.AppendUint16(nil, livenessEtherType)...), matchDstMAC(f.cfg.livenessMAC(), expr.CmpOpEq),
		loadConstantKey(0), exprs{updateElement(f.liveness, keyReg, f.cfg.RoutesTTL())}, drop(),
	)}}
}

// renewLiveness sends the frame, unless the element is still fresh.
func (f *Forwarder) renewLiveness() error {
	if time.Since(f.livenessRenewedAt) < RoutesTTL/4 {
		return nil
	}
	if _, err := f.readConn.ListTableOfFamily(f.table.Name, f.table.Family); err != nil {
		f.isKernelInSync = false
		return fmt.Errorf("nft: table %s: %w", f.table.Name, err)
	}
	const loopbackIndex, minPayloadLen = 1, 46
	to := &unix.SockaddrLinklayer{Protocol: sock.NetworkOrder(livenessEtherType), Ifindex: loopbackIndex, Halen: 6}
	copy(to.Addr[:], f.cfg.livenessMAC())
	if err := unix.Sendto(f.livenessSocket, make([]byte, minPayloadLen), 0, to); err != nil {
		return fmt.Errorf("nft: table %s: send a frame on lo: %w", f.table.Name, err)
	}
	f.livenessRenewedAt = time.Now()
	return nil
}
