package guard

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"regexp"
	"slices"
	"sync"

	"github.com/google/nftables"

	"saru/internal/addrset"
	"saru/internal/desired"
	"saru/internal/limit"
)

// tableSuffix follows the name of a share's table.
const tableSuffix = "_guard"

// maxReadAttempts is how often the table is read before it counts as changed. Another program's
// transaction can corrupt a listing.
const maxReadAttempts = 3

var errChanged = errors.New("another program changed it")

// A Guard maintains one share's table, in the network namespace in which it was opened. It is a
// desired.Object, and safe for concurrent use.
type Guard struct {
	*layout

	mu sync.Mutex
	// nft is nil after Close.
	nft  *nftables.Conn
	vips []netip.Prefix
	// written is the reading that followed the last write, or nil if there is none.
	written *reading
	// checkedGeneration is the ruleset's generation at which the table was last found intact.
	checkedGeneration            uint32
	counts, countsOfFormerTables Counts
}

// A reading is the table as the kernel describes it, without what packets change.
type reading struct {
	chains []*nftables.Chain
	rules  [][]*nftables.Rule
}

// Open installs the guard for a share's addresses and networks. shareTable is the name of the
// share's table. A table that an earlier process left is replaced without a gap.
func Open(shareTable string, vips []netip.Prefix) (*Guard, error) {
	return open(newLayout(shareTable+tableSuffix, Delay, maxAnswers), vips)
}

func open(l *layout, vips []netip.Prefix) (*Guard, error) {
	nft, err := nftables.New(nftables.AsLasting())
	if err != nil {
		return nil, fmt.Errorf("open a netlink socket for nftables: %w", err)
	}
	g := &Guard{layout: l, nft: nft, vips: slices.Clone(vips)}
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
	g.vips, g.checkedGeneration = slices.Clone(vips), 0
	if cmp.Or(g.queueVIPs(g.nft, vips), g.nft.Flush()) == nil {
		return nil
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
		g.queueRemoval(g.nft)
		if err = g.nft.Flush(); err != nil {
			err = fmt.Errorf("remove %v: %w", g, err)
		}
	}
	err = errors.Join(err, g.nft.CloseLasting())
	g.nft, g.written = nil, nil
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
	g.queueRemoval(g.nft)
	if err := cmp.Or(g.queueTable(g.nft), g.queueVIPs(g.nft, g.vips), g.nft.Flush()); err != nil {
		return fmt.Errorf("write %v: %w", g, err)
	}
	g.countsOfFormerTables, g.counts = g.countsOfFormerTables.plus(g.counts), Counts{}
	g.written, g.checkedGeneration = nil, 0
	// If another program was faster and has changed the table, the next comparison finds that.
	for i := 0; i < maxReadAttempts && g.written == nil; i++ {
		g.written, _ = g.read()
	}
	return nil
}

func (g *Guard) isIntact() (bool, error) {
	if g.nft == nil || g.written == nil {
		return g.nft == nil, nil
	}
	generation, err := g.nft.GetGen()
	if err != nil {
		return false, fmt.Errorf("read %v: %w", g, err)
	}
	if generation.ID == g.checkedGeneration {
		return true, nil
	}
	for range maxReadAttempts {
		switch r, err := g.read(); {
		case limit.IsResourceExhausted(err):
			return false, fmt.Errorf("read %v: %w", g, err)
		case reflect.DeepEqual(r, g.written):
			g.checkedGeneration = generation.ID
			return true, nil
		}
	}
	return false, nil
}

// read fails if the table is dormant, or has other addresses or other numbers of rules than wanted.
func (g *Guard) read() (*reading, error) {
	if t, err := g.nft.ListTableOfFamily(g.table.Name, g.table.Family); err != nil || t.Flags != 0 {
		return nil, cmp.Or(err, errChanged)
	}
	for _, f := range g.families {
		if found, err := g.nft.GetSetElements(f.vips); err != nil || !slices.Equal(addrset.FromElements(found), f.rangesOf(g.vips)) {
			return nil, cmp.Or(err, errChanged)
		}
	}
	r := &reading{}
	for _, c := range g.chains {
		found, err := g.nft.ListChain(g.table, c.Name)
		if err != nil {
			return nil, err
		}
		rules, err := g.nft.GetRules(g.table, c.Chain)
		if err != nil || len(rules) != len(c.rules) {
			return nil, cmp.Or(err, errChanged)
		}
		r.chains, r.rules = append(r.chains, found), append(r.rules, rules)
	}
	return r, nil
}

// Tidy removes the guards that an earlier process left, and returns their names. The shares'
// tables are named base or base-N. needed lists those of the shares that have a guard now.
func Tidy(base string, needed []string) (removed []string, err error) {
	c, err := nftables.New()
	if err != nil {
		return nil, fmt.Errorf("open a netlink socket for nftables: %w", err)
	}
	tables, err := c.ListTablesOfFamily(nftables.TableFamilyINet)
	if err != nil {
		return nil, fmt.Errorf("list tables: %w", err)
	}
	pattern := regexp.MustCompile(`^(` + regexp.QuoteMeta(base) + `(?:-\d+)?)` + tableSuffix + `$`)
	for _, t := range tables {
		if m := pattern.FindStringSubmatch(t.Name); m != nil && !slices.Contains(needed, m[1]) {
			(&layout{table: t}).queueRemoval(c)
			removed = append(removed, "table inet "+t.Name)
		}
	}
	if err := c.Flush(); err != nil {
		return nil, fmt.Errorf("remove %v: %w", removed, err)
	}
	return removed, nil
}
