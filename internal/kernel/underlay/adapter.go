package underlay

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/base/task"
	"saru/internal/kernel/nftable"
	"saru/internal/kernel/nl"
)

const (
	// tablePrefix is followed by the share's ID in the tables' names.
	tablePrefix = "saru_underlay_"
	// minFollowPause limits how often the interfaces are listed while they keep changing.
	minFollowPause = 50 * time.Millisecond
)

// A Config describes a share.
type Config struct {
	ShareID    int
	Interfaces []string
	VIPs       []netip.Prefix
	// FloodedMACs are the share's MACs that belong to no interface.
	FloodedMACs []net.HardwareAddr
	// AlwaysFloods is set if clients keep sending to those MACs whatever this host finds.
	AlwaysFloods bool
	// IsLocalOnOwnerOnly is set if a standby lacks the virtual addresses, as under keepalived.
	IsLocalOnOwnerOnly bool
	// UsesIPVS makes it unlikely that the host's NAT rules concern the virtual addresses.
	UsesIPVS bool
	// OnUnsupported is called when the kernel cannot have some of the rules. The Adapter does
	// without those, since most bridges and bonds work all the same.
	OnUnsupported func(error)
}

// An Adapter keeps one share's rules in the kernel. It is safe for concurrent use.
type Adapter struct {
	hasTranslated atomic.Bool

	mu      sync.Mutex
	cfg     Config
	nft     *nftables.Conn
	routing *netlink.Handle
	layout  layout
	// presumesNAT is set on a host with NAT rules whose bridges have no guests.
	presumesNAT bool
	// isOutdated is set after a failure to read the layout or to write its rules.
	isOutdated bool
	// programs and tables are those that the kernel has taken.
	programs []program
	tables   map[nftables.TableFamily]*nftable.Table
}

// Open installs the rules, and replaces those that a crash left. If the kernel refuses them,
// IsIntact reports false, and Restore gives the reason.
func Open(cfg Config) (_ *Adapter, err error) {
	a := &Adapter{cfg: cfg, tables: map[nftables.TableFamily]*nftable.Table{}}
	if a.routing, err = netlink.NewHandle(unix.NETLINK_ROUTE); err != nil {
		return nil, fmt.Errorf("open a netlink socket: %w", err)
	}
	if a.nft, err = nftables.New(nftables.AsLasting()); err != nil {
		a.routing.Close()
		return nil, fmt.Errorf("open a netlink socket: %w", err)
	}
	// The old tables are adopted, so that those which the layout no longer needs are removed.
	old, _ := listTables(a.nft, func(share int) bool { return share == cfg.ShareID })
	for _, t := range old {
		a.tables[t.Family] = t
	}
	_ = a.Restore()
	return a, nil
}

// Follow adapts the rules after each change of the machine's interfaces, until ctx ends.
func (a *Adapter) Follow(ctx context.Context, changes <-chan struct{}) error {
	for {
		a.mu.Lock()
		if l, err := findLayout(a.routing, a.cfg.Interfaces); err != nil || !reflect.DeepEqual(l, a.layout) {
			// IsIntact reports a failure.
			_ = a.restoreLocked()
		}
		a.mu.Unlock()
		task.Pause(ctx, minFollowPause)
		select {
		case <-changes:
		case <-ctx.Done():
			return nil
		}
	}
}

// SetVIPs replaces the virtual addresses, without a gap for those that stay. IsIntact reports
// a failure.
func (a *Adapter) SetVIPs(vips []netip.Prefix) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.cfg.VIPs = vips
	if a.applyLocked(a.layout, (*nftable.Table).Update) != nil {
		a.isOutdated = true
	}
}

// IsIntact reports whether the kernel has the rules.
func (a *Adapter) IsIntact() (bool, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.readTranslationLocked()
	for _, t := range a.tables {
		if intact, err := t.IsIntact(a.nft); !intact {
			return false, err
		}
	}
	for _, p := range a.programs {
		if id, err := p.filter(a.routing, a.cfg.ShareID).AttachedProgramID(); id == 0 {
			return false, err
		}
	}
	return !a.isOutdated, nil
}

func (a *Adapter) readTranslationLocked() {
	if t := a.tables[nftables.TableFamilyINet]; t != nil && !a.hasTranslated.Load() {
		bridges, _ := a.nft.GetSetElements(&nftables.Set{Table: t.Table, Name: translatingSetName})
		a.hasTranslated.Store(len(bridges) > 0)
	}
}

// Restore writes all rules again.
func (a *Adapter) Restore() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.restoreLocked()
}

func (a *Adapter) restoreLocked() error {
	l, err := findLayout(a.routing, a.cfg.Interfaces)
	if err == nil {
		if a.presumesNAT && l.hasGuests {
			// Only a real translation justifies leaving a guest's packets untracked.
			a.hasTranslated.Store(false)
			a.presumesNAT = false
		} else if !a.hasTranslated.Load() {
			a.presumesNAT = len(l.bridges) > 0 && !l.hasGuests && !a.cfg.UsesIPVS && nftable.HasNATRules()
		}
		err = a.applyLocked(l, (*nftable.Table).Replace)
	}
	a.isOutdated = err != nil
	return err
}

// A tableWriter is Table.Replace or Table.Update.
type tableWriter func(*nftable.Table, *nftables.Conn, nftable.Content) error

// applyLocked attaches programs before it writes the tables, and detaches them afterwards. Without
// its program, a bridge's packets would stay untracked.
func (a *Adapter) applyLocked(l layout, write tableWriter) (err error) {
	a.layout = l
	old := a.programs
	a.programs = nil
	for _, p := range a.cfg.listPrograms(l) {
		attachErr := p.attach(p.filter(a.routing, a.cfg.ShareID), a.cfg.VIPs)
		if attachErr == nil {
			a.programs = append(a.programs, p)
		} else if p.kind == reentryFilter {
			l.bridges = nil
		}
		err = errors.Join(err, a.excuseUnsupported(attachErr))
	}
	err = errors.Join(err,
		a.setTableLocked(nftables.TableFamilyINet, a.cfg.describeDeferral(l, a.hasTranslated.Load(), a.presumesNAT), write),
		a.setTableLocked(nftables.TableFamilyBridge, a.cfg.describePortTags(l), write))
	for _, p := range old {
		if slices.ContainsFunc(a.programs, p.hasPlaceOf) {
			continue
		}
		if detachErr := p.filter(a.routing, a.cfg.ShareID).Detach(); detachErr != nil {
			// The next repair tries again.
			a.programs = append(a.programs, p)
			err = errors.Join(err, detachErr)
		}
	}
	return err
}

// setTableLocked writes the table of a family, or removes it if it is to have no chains.
func (a *Adapter) setTableLocked(family nftables.TableFamily, want nftable.Content, write tableWriter) error {
	t := nftable.New(family, fmt.Sprint(tablePrefix, a.cfg.ShareID))
	_, exists := a.tables[family]
	switch {
	case len(want.Chains) > 0:
		err := write(t, a.nft, want)
		if err != nil && !exists {
			return a.excuseUnsupported(err)
		}
		a.tables[family] = t
		return err
	case exists:
		if err := t.Remove(a.nft); err != nil {
			return err
		}
		delete(a.tables, family)
	}
	return nil
}

// excuseUnsupported returns err, unless the kernel lacks a feature or withholds it from a container.
func (a *Adapter) excuseUnsupported(err error) error {
	for _, errno := range []error{unix.EOPNOTSUPP, unix.EAFNOSUPPORT, unix.ENOENT, unix.ENOSYS, unix.EPERM} {
		if errors.Is(err, errno) {
			a.cfg.OnUnsupported(err)
			return nil
		}
	}
	return err
}

// Close removes the rules. With AlwaysFloods it leaves a guard on a bridge that has translated.
// It may be called on nil.
func (a *Adapter) Close() (err error) {
	if a == nil {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	defer a.routing.Close()
	a.readTranslationLocked()
	if t := a.tables[nftables.TableFamilyBridge]; t != nil && a.cfg.AlwaysFloods && a.hasTranslated.Load() {
		err = t.Replace(a.nft, a.cfg.describeGuard())
		delete(a.tables, t.Family)
	}
	return errors.Join(err, a.applyLocked(layout{}, (*nftable.Table).Replace), a.nft.CloseLasting())
}

// RemoveLeftovers removes the tables and programs that the shares with these interfaces do not
// need, and describes them.
func RemoveLeftovers(interfacesByShare map[int][]string) (removed []string, _ error) {
	programsByShare := map[int][]program{}
	for share, interfaces := range interfacesByShare {
		l, err := findLayout(new(netlink.Handle), interfaces)
		if err != nil {
			return nil, err
		}
		programsByShare[share] = new(Config).listPrograms(l)
	}
	c := new(nftables.Conn)
	tables, err := listTables(c, func(share int) bool { return interfacesByShare[share] == nil })
	for _, t := range tables {
		if err := t.Remove(c); err != nil {
			return removed, err
		}
		removed = append(removed, fmt.Sprintf("table %s %s", nftable.FamilyName(t.Table), t.Name))
	}
	for _, kind := range []nl.IngressFilterKind{reentryFilter, portFilter, portChoiceFilter} {
		programs, programErr := kind.RemoveUnneeded(func(device string, share int) bool {
			return slices.ContainsFunc(programsByShare[share], func(p program) bool { return p.kind == kind && p.device.name == device })
		})
		removed = append(removed, programs...)
		err = errors.Join(err, programErr)
	}
	return removed, err
}

// listTables returns this package's tables of the selected shares.
func listTables(c *nftables.Conn, selects func(share int) bool) (found []*nftable.Table, _ error) {
	all, err := c.ListTables()
	if err != nil {
		return nil, fmt.Errorf("list nftables tables: %w", err)
	}
	for _, t := range all {
		number, isOurs := strings.CutPrefix(t.Name, tablePrefix)
		if share, err := strconv.Atoi(number); isOurs && err == nil && selects(share) {
			found = append(found, nftable.New(t.Family, t.Name))
		}
	}
	return found, nil
}
