package preflight

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"runtime"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"saru/partition/forward"
)

// TryForwarding returns an error if this kernel lacks what mode forward needs. A user
// other than root cannot find out, and gets nil.
func TryForwarding() error {
	result := make(chan error)
	go func() {
		// The thread is never unlocked, so it ends with this goroutine, and the namespace with it.
		runtime.LockOSThread()
		if unix.Unshare(unix.CLONE_NEWNET) != nil {
			result <- forward.Probe()
			return
		}
		result <- tryForwardingOnLoopback()
	}()
	if err := <-result; !errors.Is(err, os.ErrPermission) || os.Geteuid() == 0 {
		return err
	}
	return nil
}

func tryForwardingOnLoopback() error {
	fence, err := forward.OpenFence("lo", 1, []netip.Prefix{netip.MustParsePrefix("192.0.2.1/32")})
	if err != nil {
		return fmt.Errorf("%w; it needs CONFIG_NET_CLS_BPF and CONFIG_NET_SCH_INGRESS", err)
	}
	defer fence.Close()
	c, err := nftables.New()
	if err != nil {
		return err
	}
	const loopbackIndex = 1
	table := c.AddTable(&nftables.Table{Family: nftables.TableFamilyNetdev, Name: "saru-probe"})
	chain := c.AddChain(&nftables.Chain{
		Table: table, Name: "probe", Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookIngress, Priority: nftables.ChainPriorityFilter, Device: "lo",
	})
	c.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: []expr.Any{
		&expr.Immediate{Register: unix.NFT_REG_1, Data: binaryutil.NativeEndian.PutUint32(loopbackIndex)},
		&expr.Dup{RegDev: unix.NFT_REG_1, IsRegDevSet: true},
	}})
	if err := c.Flush(); err != nil {
		return fmt.Errorf("%w; it needs CONFIG_NFT_DUP_NETDEV", err)
	}
	return nil
}
