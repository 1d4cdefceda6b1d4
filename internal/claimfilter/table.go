package claimfilter

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	"saru/internal/addrset"
	"saru/internal/limit"
)

// maxReadAttempts is how often a table is read before it counts as changed. Another program's
// transaction can corrupt a listing.
const maxReadAttempts = 3

// A content is the part of a table that changes.
type content struct {
	vips       []addrset.Range
	exemptions []exemption
	senders    []senderRule
}

// A table is the filter for one address family.
type table struct {
	layout
	// content is the wanted content. Without vips there should be no table.
	content
	// ownAddrs are the addresses from which senders were chosen.
	ownAddrs []ownAddr

	// mayExist is set if the kernel has had the table, and it was not removed since.
	mayExist bool
	// unsupported is why the kernel refuses the table, or nil.
	unsupported error
	// written is the reading that followed the last write. It is nil if that write failed, or
	// if the table has changed since.
	written *reading
	// checkedGeneration is the ruleset's generation at which the table was last found intact.
	checkedGeneration uint32
}

// A reading is a table as the kernel describes it.
type reading struct {
	flags                    nftables.TableFlags
	output                   *nftables.Chain
	outputRules, senderRules []*nftables.Rule
	vips                     []addrset.Range
	exemptions               []exemption
}

func (t *table) String() string {
	if t.is4 {
		return "table arp " + TableName
	}
	return "table ip6 " + TableName
}

// update gives the table a new content, in one transaction. It leaves the repair of an
// unchanged content to write.
func (t *table) update(c *nftables.Conn, want content) error {
	if reflect.DeepEqual(want, t.content) && t.mayExist == (len(want.vips) > 0) {
		return nil
	}
	// The hook stays if it can, because its removal drops the packets in all nfqueues.
	intact, _ := t.isIntact(c)
	t.content = want
	if intact && t.written != nil && len(want.vips) > 0 && cmp.Or(t.queueContent(c, want), c.Flush()) == nil {
		t.record(c)
		return nil
	}
	return t.write(c)
}

// write replaces the table, or removes it if it has no addresses.
func (t *table) write(c *nftables.Conn) (err error) {
	if t.unsupported != nil || len(t.vips) == 0 && !t.mayExist {
		return nil
	}
	t.written = nil
	t.queueRemoval(c)
	if len(t.vips) > 0 {
		err = cmp.Or(t.queueTable(c), t.queueContent(c, t.content))
	}
	switch err = cmp.Or(err, c.Flush()); {
	case !t.mayExist && isUnsupported(err):
		t.unsupported = describeUnsupported(t.is4)
	case err != nil:
		return fmt.Errorf("write %v: %w", t, err)
	default:
		if t.mayExist = len(t.vips) > 0; t.mayExist {
			t.record(c)
		}
	}
	return nil
}

// isUnsupported reports whether a transaction failed for lack of a family, a chain type or an
// expression. Some kernels also forbid changing packets in a user namespace.
func isUnsupported(err error) bool {
	return slices.ContainsFunc([]error{unix.EOPNOTSUPP, unix.EAFNOSUPPORT, unix.EPROTONOSUPPORT, unix.ENOENT, unix.EPERM},
		func(e error) bool { return errors.Is(err, e) })
}

func describeUnsupported(is4 bool) error {
	option := "CONFIG_NF_TABLES_IPV6"
	if is4 {
		option = "CONFIG_NF_TABLES_ARP"
	}
	return fmt.Errorf("%w; use a kernel with %s, outside of a user namespace", ErrNotSupported, option)
}

// record notes how the kernel describes the table that was just written, unless another
// program was faster and has changed it.
func (t *table) record(c *nftables.Conn) {
	t.written, t.checkedGeneration = nil, 0
	for range maxReadAttempts {
		r, err := t.read(c)
		if err == nil && r.flags == 0 && slices.Equal(r.vips, t.vips) && reflect.DeepEqual(r.exemptions, t.exemptions) &&
			len(r.outputRules) == len(t.outputRules()) && len(r.senderRules) == len(t.senderRules(t.senders)) {
			t.written = r
			return
		}
	}
}

// isIntact reports whether the kernel has the wanted table. That takes one request, unless the
// ruleset has had a transaction.
func (t *table) isIntact(c *nftables.Conn) (bool, error) {
	if len(t.vips) == 0 || t.unsupported != nil {
		return true, nil
	}
	if t.written == nil {
		return false, nil
	}
	generation, err := c.GetGen()
	if err != nil {
		return false, fmt.Errorf("read %v: %w", t, err)
	}
	if generation.ID == t.checkedGeneration {
		return true, nil
	}
	for range maxReadAttempts {
		r, err := t.read(c)
		switch {
		case limit.IsResourceExhausted(err):
			return false, fmt.Errorf("read %v: %w", t, err)
		case err == nil && reflect.DeepEqual(r, t.written):
			t.checkedGeneration = generation.ID
			return true, nil
		}
	}
	t.written = nil
	return false, nil
}

func (t *table) read(c *nftables.Conn) (*reading, error) {
	found, err := c.ListTableOfFamily(TableName, t.table.Family)
	if err != nil {
		return nil, err
	}
	r := &reading{flags: found.Flags}
	if r.output, err = c.ListChain(t.table, outputChainName); err != nil {
		return nil, err
	}
	if r.outputRules, err = c.GetRules(t.table, t.output); err != nil {
		return nil, err
	}
	if r.senderRules, err = c.GetRules(t.table, t.senderChain); err != nil {
		return nil, err
	}
	elements, err := c.GetSetElements(t.vipSet)
	if err != nil {
		return nil, err
	}
	r.vips = addrset.FromElements(elements)
	elements, err = c.GetSetElements(t.exemptionSet)
	r.exemptions = exemptionsOf(elements)
	return r, err
}
