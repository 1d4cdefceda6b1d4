package guard

import (
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/google/nftables"

	"saru/internal/desired"
	"saru/internal/kernel/nftable"
)

// tableSuffix follows the name of a share's table.
const tableSuffix = "_guard"

// A Guard maintains one share's table, in the network namespace in which it was opened. It is a
// desired.Object, and safe for concurrent use.
type Guard struct {
	table *nftable.Table
	// atOutput and atInput are the two layouts of the table. atInput is nil if the kernel has refused it.
	atOutput, atInput *layout

	mu sync.Mutex
	// nft is nil after Close.
	nft *nftables.Conn
	// layout is the one in use.
	layout *layout
	vips   []netip.Prefix
	udp    udpTargets
	// lostAtByService says since when a guarded UDP service is gone. It is zero for a served one.
	lostAtByService map[netip.AddrPort]time.Time
	// hasCounters is false while the kernel may have the counters of an earlier process.
	hasCounters                  bool
	counts, countsOfFormerTables Counts
}

// Open installs the guard for a share's addresses and networks. shareTable is the name of the
// share's table. A table that an earlier process left is replaced without a gap.
func Open(shareTable string, vips []netip.Prefix) (*Guard, error) {
	return open(shareTable+tableSuffix, Delay, maxAnswers, vips)
}

func open(name string, delay time.Duration, capacity uint32, vips []netip.Prefix) (*Guard, error) {
	nft, err := nftables.New(nftables.AsLasting())
	if err != nil {
		return nil, fmt.Errorf("open a netlink socket for nftables: %w", err)
	}
	g := &Guard{table: nftable.New(nftables.TableFamilyINet, name), nft: nft, vips: slices.Clone(vips)}
	g.atOutput = newOutputLayout(g.table, delay, capacity)
	g.atInput = newInputLayout(g.table, delay, capacity)
	g.layout = g.atOutput
	if err := g.write(); err != nil {
		return nil, errors.Join(err, nft.CloseLasting())
	}
	return g, nil
}

// SetVIPs replaces the addresses and networks. Delays that have begun go on. After an error,
// Restore tries again.
func (g *Guard) SetVIPs(vips []netip.Prefix) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.nft == nil || slices.Equal(vips, g.vips) {
		return nil
	}
	g.vips = slices.Clone(vips)
	return g.update()
}

// update writes a change of the table's content.
func (g *Guard) update() error {
	if intact, _ := g.isIntact(); intact {
		return g.table.Update(g.nft, g.layout.content(g.vips, g.udp))
	}
	return g.write()
}

// Close removes the table, unless keep is set. Later calls of any method change nothing.
func (g *Guard) Close(keep bool) (err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.nft == nil {
		return nil
	}
	if !keep {
		err = g.table.Remove(g.nft)
	}
	err = errors.Join(err, g.nft.CloseLasting())
	g.nft = nil
	return err
}

func (g *Guard) String() string { return "table inet " + g.table.Name }

// Wanted implements desired.Object.
func (g *Guard) Wanted() desired.State { return desired.State{g.String(): "intact"} }

// Found takes one request, unless the ruleset has had a transaction.
func (g *Guard) Found() (desired.State, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if intact, err := g.isIntact(); !intact {
		return desired.State{g.String(): "changed or removed"}, err
	}
	return g.Wanted(), nil
}

// Restore writes the table again if another program has changed it.
func (g *Guard) Restore() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if intact, _ := g.isIntact(); intact {
		return nil
	}
	return g.write()
}

// write replaces the table in one transaction.
func (g *Guard) write() error {
	g.readCounters()
	if err := g.table.Replace(g.nft, g.layout.content(g.vips, g.udp)); err != nil {
		return err
	}
	g.countsOfFormerTables, g.counts = g.countsOfFormerTables.plus(g.counts), Counts{}
	g.hasCounters = true
	return nil
}

func (g *Guard) isIntact() (bool, error) {
	if g.nft == nil {
		return true, nil
	}
	return g.table.IsIntact(g.nft)
}

// Tidy removes the guards that an earlier process left, and returns their names. The shares'
// tables are named base or base-N. needed lists those of the shares that have a guard now.
func Tidy(base string, needed []string) (removed []string, err error) {
	pattern := regexp.MustCompile(`^(` + regexp.QuoteMeta(base) + `(?:-\d+)?)` + tableSuffix + `$`)
	return nftable.RemoveLeftovers(func(name string) bool {
		m := pattern.FindStringSubmatch(name)
		return m != nil && !slices.Contains(needed, m[1])
	})
}
