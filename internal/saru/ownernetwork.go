package saru

import (
	"context"
	"net/netip"
	"slices"

	"saru/internal/kernel/iproute"
	"saru/internal/saru/host/floatingip"
	"saru/internal/saru/settings"
	"saru/partition/lan"
)

// openOwnerNetworkRegistry removes the addresses, routes and rules that an earlier process had as
// the owner of a share. The process must hold the control socket.
func (p *process) openOwnerNetworkRegistry(controlSocket string) {
	registry, removed, err := floatingip.OpenRegistry(controlSocket)
	p.ownerNetworks = registry
	p.logOwnerLeftovers(removed, err)
}

// removeUnrecordedOwnerNetwork removes the rest, if the state file was lost. Call it after the shares
// are open, which fails beside a running saru with another control socket.
func (p *process) removeUnrecordedOwnerNetwork(all []*settings.Share) {
	var configured []iproute.Entry
	for _, s := range all {
		if s.OwnerNetwork != nil {
			configured = append(configured, s.OwnerNetwork.Entries()...)
		}
	}
	p.logOwnerLeftovers(floatingip.RemoveUnrecorded(configured))
}

func (p *process) logOwnerLeftovers(removed []string, err error) {
	if len(removed) > 0 {
		p.Log.Info("removed what an earlier run had as the owner", "entries", len(removed), "first", removed[0])
	}
	if err != nil {
		p.Log.Warn("cannot remove all that an earlier run had as the owner; compare 'ip address', 'ip route' and 'ip rule' with the configuration", "err", err)
	}
}

// newOwnerNetworkKeeper returns nil unless the addresses are local on the owner only.
func (rs *runningShare) newOwnerNetworkKeeper() *floatingip.Keeper {
	if rs.startSettings.OwnerNetwork == nil {
		return nil
	}
	return &floatingip.Keeper{Log: rs.log, Events: &rs.events, Registry: rs.process.ownerNetworks, Settings: rs.loadCurrentSettings}
}

func (rs *runningShare) keepOwnerNetwork(ctx context.Context) error {
	return rs.ownerNetwork.Run(ctx, rs.engine.SetFault)
}

// findStrayVIPs returns the virtual addresses that another program has put on a LAN's interface.
func (p *process) findStrayVIPs(l *lan.LAN) ([]netip.Addr, error) {
	// The share may come or go while the kernel is being read.
	before := p.ownerNetworks.AddedAddrs()
	all, err := l.VIPsOnInterface()
	after := p.ownerNetworks.AddedAddrs()
	return slices.DeleteFunc(all, func(a netip.Addr) bool { return before[a] || after[a] }), err
}
