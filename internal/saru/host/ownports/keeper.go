package ownports

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	"saru/internal/base/task"
	"saru/internal/desired"
	"saru/internal/kernel/nftable"
	"saru/internal/saru/host/services"
	"saru/internal/saru/settings"
	"saru/partition"
)

const (
	tableSuffix = "_accept"
	// probePort is the closed port whose reset answers the other directors' probes.
	probePort = 9
)

// A Keeper maintains the table of one share. It is a desired.Object, and is safe for concurrent use.
type Keeper struct {
	settings *settings.Live
	// listAddresses returns all that the share may have in the kernel, also during a change.
	listAddresses func() []netip.Prefix
	readServices  func() ([]services.VirtualService, error)

	mu    sync.Mutex
	table *nftable.Keeper
	// inIPVS is the last reading of the services that has succeeded.
	inIPVS []services.VirtualService
	// version is that of the last Update.
	version string
}

// NewKeeper changes nothing. Call Update before the addresses become local.
func NewKeeper(live *settings.Live, listAddresses func() []netip.Prefix, readServices func() ([]services.VirtualService, error)) *Keeper {
	table := nftable.NewKeeper(nftables.TableFamilyINet, live.Start.TableName()+tableSuffix)
	return &Keeper{settings: live, listAddresses: listAddresses, readServices: readServices, table: table}
}

// Update fits the table to the addresses and services, and repairs it. k may be nil.
func (k *Keeper) Update() error {
	if k == nil {
		return nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	p := k.describePolicyLocked()
	k.version = fmt.Sprint(p)
	return k.table.Set(k.version, p.describeTable)
}

func (k *Keeper) describePolicyLocked() policy {
	s := k.settings.Start
	p := policy{Addresses: k.listAddresses(), Ports: []port{{Protocol: unix.IPPROTO_TCP, Number: probePort}}}
	if s.RealServerSide != nil {
		p.Addresses = slices.Concat(p.Addresses, partition.Hosts(s.RealServerSide.GatewayAddr))
	}
	if s.FitPort != 0 {
		p.Ports = append(p.Ports, port{Protocol: unix.IPPROTO_TCP, Number: s.FitPort})
	}
	for _, v := range k.settings.Reloaded().NamedServices() {
		named := port{Addr: v.Addr, Protocol: unix.IPPROTO_TCP, Number: v.Port}
		if v.IsUDP {
			named.Protocol = unix.IPPROTO_UDP
		}
		p.Ports = append(p.Ports, named)
	}
	if s.UsesIPVS {
		// Another task reports an IPVS that cannot be read.
		if all, err := k.readServices(); err == nil {
			k.inIPVS = all
		}
	}
	for _, v := range k.inIPVS {
		switch {
		case !services.IsServiceOfVIPs(p.Addresses, v.Service):
		case v.FWMark != 0:
			p.Marks = append(p.Marks, mark{v.FWMark, v.Family == unix.AF_INET})
		default:
			p.Ports = append(p.Ports, port{v.Addr.Addr(), uint8(v.Protocol), v.Addr.Port()})
		}
	}
	return p
}

// Run follows the services until ctx ends.
func (k *Keeper) Run(ctx context.Context) error {
	for task.AwaitNextPeriod(ctx, services.ReadInterval) {
		// The reconciler tries again, and reports a failure.
		_ = k.Update()
	}
	return nil
}

// Close removes the table, unless it is to be kept. k may be nil.
func (k *Keeper) Close(keepsTable bool) error {
	if k == nil {
		return nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if keepsTable {
		return k.table.Close()
	}
	return k.table.Remove()
}

func (k *Keeper) String() string { return k.table.String() }

// Wanted implements desired.Object.
func (k *Keeper) Wanted() desired.State { return desired.State{k.String(): "intact"} }

// Found implements desired.Object.
func (k *Keeper) Found() (desired.State, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if isIntact, err := k.table.Has(k.version); !isIntact {
		return nil, err
	}
	return k.Wanted(), nil
}

// Restore implements desired.Object.
func (k *Keeper) Restore() error { return k.Update() }

// RemoveLeftovers removes the tables of an earlier process that none of the shares needs.
func RemoveLeftovers(all []*settings.Share) (removed []string, err error) {
	return nftable.RemoveLeftovers(func(name string) bool {
		share, hasSuffix := strings.CutSuffix(name, tableSuffix)
		isOurs := hasSuffix && (share == settings.TablePrefix || strings.HasPrefix(share, settings.TablePrefix+"-"))
		return isOurs && !slices.ContainsFunc(all, func(s *settings.Share) bool { return s.HidesOwnPorts() && s.TableName() == share })
	})
}
