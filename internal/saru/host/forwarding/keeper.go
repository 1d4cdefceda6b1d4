package forwarding

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/google/nftables"

	"saru/internal/desired"
	"saru/internal/kernel/nftable"
	"saru/internal/kernel/sysctl"
	"saru/internal/saru/settings"
)

const (
	// keyIPv6 has no equivalent for one interface.
	keyIPv6 = "net/ipv6/conf/all/forwarding"
	// keyPattern matches the keys of both versions.
	keyPattern = "net/ipv[46]/conf/*/forwarding"
)

// keyIPv4 returns the key for the packets that arrive on an interface.
func keyIPv4(device string) string { return "net/ipv4/conf/" + device + "/forwarding" }

// A Need is what one share forwards.
type Need struct {
	// Keys are the sysctls that must be on.
	Keys []string
	// Interfaces are all that the share uses.
	Interfaces []string
	// Under NAT, the real servers in ServerNetworks have the director as their gateway on ServerInterface.
	ServerInterface string
	ServerNetworks  []netip.Prefix
	// ClientInterfaces are those of the virtual addresses.
	ClientInterfaces []string
}

// NeedOf returns a Need without keys unless the share has NAT or full NAT.
func NeedOf(s *settings.Share) (n Need) {
	add := func(device string, a netip.Addr) {
		n.Interfaces = append(n.Interfaces, device)
		if a.Is4() {
			n.Keys = append(n.Keys, keyIPv4(device))
		} else {
			n.Keys = append(n.Keys, keyIPv6)
		}
	}
	for _, source := range s.ListNATSources() {
		add(source.Interface, source.Addr)
	}
	if in := s.RealServerSide; in != nil {
		n.ServerInterface = in.Interface
		n.ServerNetworks = in.Networks
		// The answers to the real servers' own connections arrive on the clients' interfaces: see also withLinks.
		for _, device := range append(s.AllInterfaces(), in.Interface) {
			add(device, in.GatewayAddr)
		}
	}
	n.ClientInterfaces = s.AllInterfaces()
	n.Interfaces = append(n.Interfaces, n.ClientInterfaces...)
	return n
}

// A Keeper maintains the forwarding of all shares. They need one table, since a packet that one table
// drops is lost. A Keeper is a desired.Object, and is safe for concurrent use.
type Keeper struct {
	dir string

	mu           sync.Mutex
	table        *nftable.Keeper
	claimByShare map[int]*claim
	// links is as of the last Claim or Found.
	links hostLinks
}

type claim struct {
	Need
	sysctls sysctl.Claims
}

// NewKeeper changes nothing. dir is that of the sysctl.Claims.
func NewKeeper(dir string) *Keeper {
	return &Keeper{dir: dir, table: nftable.NewKeeper(nftables.TableFamilyINet, tableName), claimByShare: map[int]*claim{}}
}

// Claim turns on what a share needs, until Release. A share without NAT claims too, so that its
// clients are not taken for containers.
func (k *Keeper) Claim(share int, n Need) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.claimByShare[share] = &claim{n, sysctl.Claims{Dir: k.dir}}
	k.findLinksLocked()
	return k.restoreLocked()
}

// Release restores what only that share has needed. It does nothing for a share without a claim.
func (k *Keeper) Release(share int) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	c := k.claimByShare[share]
	if c == nil {
		return nil
	}
	delete(k.claimByShare, share)
	err := c.sysctls.Release()
	return errors.Join(err, k.updateTableLocked())
}

// RemoveLeftovers undoes what an earlier process has left and no share has claimed.
func (k *Keeper) RemoveLeftovers() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	err := sysctl.RestoreUnclaimed(k.dir, keyPattern)
	return errors.Join(err, k.updateTableLocked())
}

func (*Keeper) String() string { return "IP forwarding" }

const stateGuarded = "as the sysctls require"

// Wanted implements desired.Object.
func (k *Keeper) Wanted() desired.State {
	k.mu.Lock()
	defer k.mu.Unlock()
	want := desired.State{k.table.String(): stateGuarded}
	for _, key := range k.listNeededKeysLocked() {
		want[key] = "1"
	}
	return want
}

// Found implements desired.Object.
func (k *Keeper) Found() (desired.State, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.findLinksLocked()
	found := desired.State{}
	for _, key := range k.listNeededKeysLocked() {
		// A missing interface has a fault of its own.
		found[key] = "1"
		if sysctl.IsOff(key) {
			found[key] = "0"
		}
	}
	var err error
	isGuarded := true
	if g := k.describeGuardLocked(); len(g.Keys) == 0 {
		// Another program may have asked for forwarding meanwhile, which is no damage.
		err = k.table.Remove()
	} else {
		isGuarded, err = k.table.Has(fmt.Sprint(g))
	}
	if isGuarded {
		found[k.table.String()] = stateGuarded
	}
	return found, err
}

// Restore implements desired.Object.
func (k *Keeper) Restore() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.restoreLocked()
}

func (k *Keeper) restoreLocked() (err error) {
	if err := k.updateTableLocked(); err != nil {
		return fmt.Errorf("guard IP forwarding: %w", err)
	}
	for _, c := range k.claimByShare {
		if slices.Contains(c.Keys, keyIPv6) {
			err = errors.Join(err, keepRouterAdvertisements(&c.sysctls))
		}
		for _, key := range c.withLinks(k.links).Keys {
			err = errors.Join(err, c.sysctls.Set(key, "1"))
		}
	}
	if err != nil {
		return fmt.Errorf("turn on IP forwarding: %w", err)
	}
	return nil
}

func (k *Keeper) findLinksLocked() {
	for _, c := range k.claimByShare {
		if len(c.Keys) > 0 {
			k.links = findHostLinks()
			return
		}
	}
}

func (k *Keeper) listNeededKeysLocked() (keys []string) {
	for _, c := range k.claimByShare {
		keys = append(keys, c.withLinks(k.links).Keys...)
	}
	return keys
}

// describeGuardLocked covers the sysctls that saru has turned on, in this process or an earlier one, and
// those that it is about to turn on.
func (k *Keeper) describeGuardLocked() (g guard) {
	isOn := func(key string) bool { return !sysctl.IsOff(key) }
	g.Keys = slices.Concat(sysctl.ListChanged(k.dir, keyPattern), slices.DeleteFunc(k.listNeededKeysLocked(), isOn))
	slices.Sort(g.Keys)
	g.Keys = slices.Compact(g.Keys)
	for _, share := range slices.Sorted(maps.Keys(k.claimByShare)) {
		g.Needs = append(g.Needs, k.claimByShare[share].withLinks(k.links))
	}
	return g
}

func (k *Keeper) updateTableLocked() error {
	g := k.describeGuardLocked()
	if len(g.Keys) == 0 {
		return k.table.Remove()
	}
	return k.table.Set(fmt.Sprint(g), g.describeTable)
}

// keepRouterAdvertisements must precede IPv6 forwarding, which deletes the learned default routes of
// each interface unless its accept_ra is 2 (rt6_purge_dflt_routers in net/ipv6/route.c).
func keepRouterAdvertisements(claims *sysctl.Claims) (err error) {
	const unlessForwarding, always = "1", "2"
	paths, _ := filepath.Glob(sysctl.Path("net/ipv6/conf/*/accept_ra")) // The pattern is valid.
	for _, path := range paths {
		key := strings.TrimPrefix(path, sysctl.Path(""))
		value := sysctl.Value(key)
		// An interface that is a router's already ignores the advertisements, and must go on doing so.
		acceptsNow := sysctl.IsOff(keyIPv6) && sysctl.IsOff(filepath.Dir(key)+"/forwarding")
		// Another share, or a run that has crashed, may have set the value already.
		if value == always || value == unlessForwarding && acceptsNow {
			err = errors.Join(err, claims.Set(key, always))
		}
	}
	return err
}
