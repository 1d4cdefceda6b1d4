package nft

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// A fingerprint identifies a table as the kernel describes it, without the elements that
// change. It has one digest for each part of the table, so that an edit can renew just the parts
// that it writes.
type fingerprint map[tablePart]partDigest

// A tablePart is the piece of a table that one netlink request returns. Rules are requested
// chain by chain, because the kernel begins each datagram of a listing by skipping all earlier
// rules (__nf_tables_dump_rules).
type tablePart struct {
	request netlink.HeaderType
	family  nftables.TableFamily
	// name is that of a chain or set.
	name string
}

func tableFlagsPart(t *nftables.Table) tablePart {
	return tablePart{unix.NFT_MSG_GETTABLE, t.Family, ""}
}

func setListPart(t *nftables.Table) tablePart {
	return tablePart{unix.NFT_MSG_GETSET, t.Family, ""}
}

func counterListPart(t *nftables.Table) tablePart {
	return tablePart{unix.NFT_MSG_GETOBJ, t.Family, ""}
}

func chainHookPart(t *nftables.Table, c chain) tablePart {
	return tablePart{unix.NFT_MSG_GETCHAIN, t.Family, c.name}
}

func chainRulesPart(t *nftables.Table, c chain) tablePart {
	return tablePart{unix.NFT_MSG_GETRULE, t.Family, c.name}
}

func setElementsPart(s setWithElements) tablePart {
	return tablePart{unix.NFT_MSG_GETSETELEM, s.Table.Family, s.Name}
}

// hashedAttrsByRequest lists the attributes that enter the digest, for each type of request.
var hashedAttrsByRequest = map[netlink.HeaderType][]uint16{
	unix.NFT_MSG_GETTABLE: {unix.NFTA_TABLE_FLAGS},
	unix.NFT_MSG_GETCHAIN: {unix.NFTA_CHAIN_HOOK, unix.NFTA_CHAIN_POLICY},
	unix.NFT_MSG_GETRULE:  {unix.NFTA_RULE_HANDLE, unix.NFTA_RULE_EXPRESSIONS},
	// Constant sets never resize themselves, so their elements keep their order.
	unix.NFT_MSG_GETSETELEM: {unix.NFTA_SET_ELEM_LIST_ELEMENTS},
}

// A partDigest summarises what the kernel returned for one tablePart.
type partDigest struct {
	sum [sha256.Size]byte
	// memberCount is the number of rules, sets, elements or counters in a listing. For the table
	// itself it is the total of its chains, sets and counters.
	memberCount int
}

// matches reports whether d equals the recorded digest of part p. A table may appear to have
// fewer members than recorded, because the kernel subtracts those that a transaction deletes
// before it commits or aborts (nft_delchain). "nft -c" causes that with a file that flushes
// the ruleset. A member that is really gone shows in another part.
func (f fingerprint) matches(p tablePart, d partDigest) bool {
	if p.request == unix.NFT_MSG_GETTABLE {
		return d.sum == f[p].sum && d.memberCount <= f[p].memberCount
	}
	return d == f[p]
}

// A tamperDetector notices when another program changes a table, by comparing it with a
// recorded fingerprint. It reads only that table, however large the ruleset is. It uses
// netlink directly, because package nftables drops a hook's devices. It is not safe for
// concurrent use.
type tamperDetector struct {
	conn                *netlink.Conn
	recordedFingerprint fingerprint

	// sawTooFewMembers is set if the kernel last reported fewer chains, sets and counters than
	// recorded, as it does during another program's transaction; see fingerprint.matches. It
	// forces a full check next time, because an added chain shows in no other part, and an
	// aborted transaction starts no new generation.
	sawTooFewMembers bool
}

func (td *tamperDetector) open() (err error) {
	if td.conn, err = netlink.Dial(unix.NETLINK_NETFILTER, nil); err != nil {
		return fmt.Errorf("nft: open a netlink socket: %w", err)
	}
	return nil
}

func (td *tamperDetector) close() error {
	if td.conn == nil {
		return nil
	}
	return td.conn.Close()
}

var errTableChanged = fmt.Errorf("another program changed it: %w", ErrGone)

// recordFingerprint takes the fingerprint of a table that was just written. sets and counters
// are how many of each the inet table has. The netdev table has none.
func (td *tamperDetector) recordFingerprint(t *table, sets, counters int) (err error) {
	td.recordedFingerprint = fingerprint{}
	members := map[tablePart]int{setListPart(t.Table): sets, counterListPart(t.Table): counters}
	for kt, chains := range t.kernelTables {
		err = cmp.Or(err, td.recordPart(kt, tableFlagsPart(kt)))
		for _, p := range []tablePart{setListPart(kt), counterListPart(kt)} {
			err = cmp.Or(err, td.recordListing(kt, p, members[p]))
		}
		// The kernel's count may be too low (see fingerprint.matches), so compute it.
		flags := td.recordedFingerprint[tableFlagsPart(kt)]
		flags.memberCount = len(chains) + td.recordedFingerprint[setListPart(kt)].memberCount + td.recordedFingerprint[counterListPart(kt)].memberCount
		td.recordedFingerprint[tableFlagsPart(kt)] = flags
		err = cmp.Or(err, td.recordChains(kt, chains))
	}
	return cmp.Or(err, td.recordElements(t.constantSets))
}

// recordElements adds the digests of new constant sets to the fingerprint.
func (td *tamperDetector) recordElements(sets []setWithElements) (err error) {
	for _, s := range sets {
		err = cmp.Or(err, td.recordListing(s.Table, setElementsPart(s), len(s.elements)))
	}
	return err
}

func (td *tamperDetector) forgetElements(s setWithElements) {
	delete(td.recordedFingerprint, setElementsPart(s))
}

// recordChains adds the digests of new chains' hooks and rules to the fingerprint.
func (td *tamperDetector) recordChains(t *nftables.Table, chains []chain) (err error) {
	for _, c := range chains {
		if c.hook != nil {
			err = cmp.Or(err, td.recordPart(t, chainHookPart(t, c)))
		}
	}
	return cmp.Or(err, td.recordRules(t, chains))
}

func (td *tamperDetector) recordPart(t *nftables.Table, p tablePart) (err error) {
	td.recordedFingerprint[p], err = td.readDigestUntil(t, p, func(partDigest) bool { return true })
	return err
}

// recordListing adds the digest of a list of rules, sets or counters to the fingerprint, and
// fails unless the list has exactly n members. Another program's transaction can corrupt a
// listing; see maxReadAttempts.
func (td *tamperDetector) recordListing(t *nftables.Table, p tablePart, n int) (err error) {
	td.recordedFingerprint[p], err = td.readDigestUntil(t, p, func(d partDigest) bool { return d.memberCount == n })
	return err
}

// recordRules adds the digests of the chains' rules to the fingerprint. Call it right after
// writing those rules.
func (td *tamperDetector) recordRules(t *nftables.Table, chains []chain) error {
	for _, c := range chains {
		if err := td.recordListing(t, chainRulesPart(t, c), len(c.rules)); err != nil {
			return err
		}
	}
	return nil
}

func (td *tamperDetector) forgetChains(t *nftables.Table, chains []chain) {
	for _, c := range chains {
		delete(td.recordedFingerprint, chainHookPart(t, c))
		delete(td.recordedFingerprint, chainRulesPart(t, c))
	}
}

// adjustExpectedCounts adds to the expected numbers of a table's chains and sets. The
// arguments may be negative.
func (td *tamperDetector) adjustExpectedCounts(t *nftables.Table, chains, sets int) {
	for p, n := range map[tablePart]int{tableFlagsPart(t): chains + sets, setListPart(t): sets} {
		d := td.recordedFingerprint[p]
		d.memberCount += n
		td.recordedFingerprint[p] = d
	}
}

// isUnchanged reports whether t still has the recorded fingerprint. transaction is set if the
// ruleset has had a transaction since t was last found unchanged.
//
// Without a transaction only the hooks on interfaces are read. They change when their
// interface is deleted: Linux 6.1 drops the chain, and 6.12.113 keeps it without a hook
// (nft_netdev_event in net/netfilter/nft_chain_filter.c).
func (td *tamperDetector) isUnchanged(t *table, transaction bool) (same bool, err error) {
	transaction = transaction || td.sawTooFewMembers
	undercounted := false
	for kt, chains := range t.kernelTables {
		check := func(p tablePart) (d partDigest) {
			if err == nil {
				d, err = td.readDigestUntil(kt, p, func(d partDigest) bool { return td.recordedFingerprint.matches(p, d) })
			}
			return d
		}
		for _, c := range chains {
			if c.hook != nil && (transaction || c.device != "") {
				check(chainHookPart(kt, c))
			}
		}
		if !transaction {
			continue
		}
		if flags := tableFlagsPart(kt); check(flags).memberCount < td.recordedFingerprint[flags].memberCount {
			undercounted = true
		}
		check(setListPart(kt))
		check(counterListPart(kt))
		for _, s := range t.constantSets {
			if s.Table == kt {
				check(setElementsPart(s))
			}
		}
		for batch := range chainBatches(chains) {
			for _, c := range batch {
				check(chainRulesPart(kt, c))
			}
		}
	}
	td.sawTooFewMembers = undercounted
	if err != nil && !errors.Is(err, errTableChanged) && !errors.Is(err, unix.ENOENT) {
		return false, fmt.Errorf("nft: read table %s: %w", t.Name, err)
	}
	return err == nil, nil
}

// readDigestUntil reads a part until it is as expected, at most maxReadAttempts times.
func (td *tamperDetector) readDigestUntil(t *nftables.Table, p tablePart, expected func(partDigest) bool) (d partDigest, err error) {
	for range maxReadAttempts {
		if d, err = td.readDigest(t, p); err == nil && expected(d) {
			return d, nil
		}
	}
	return partDigest{}, cmp.Or(err, errTableChanged)
}

func (td *tamperDetector) readDigest(t *nftables.Table, p tablePart) (d partDigest, err error) {
	header := netlink.Header{Type: unix.NFNL_SUBSYS_NFTABLES<<8 | p.request, Flags: netlink.Request}
	names := netlink.NewAttributeEncoder()
	// NFTA_TABLE_NAME has the same value as NFTA_CHAIN_TABLE, NFTA_RULE_TABLE and their like.
	names.String(unix.NFTA_TABLE_NAME, t.Name)
	switch p.request {
	case unix.NFT_MSG_GETCHAIN:
		names.String(unix.NFTA_CHAIN_NAME, p.name)
	case unix.NFT_MSG_GETRULE:
		names.String(unix.NFTA_RULE_CHAIN, p.name)
		header.Flags |= netlink.Dump
	case unix.NFT_MSG_GETSETELEM:
		names.String(unix.NFTA_SET_ELEM_LIST_SET, p.name)
		header.Flags |= netlink.Dump
	case unix.NFT_MSG_GETSET, unix.NFT_MSG_GETOBJ:
		header.Flags |= netlink.Dump
	}
	body, err := names.Encode()
	if err != nil {
		return d, err
	}
	nfgenmsg := []byte{byte(p.family), unix.NFNETLINK_V0, 0, 0}
	answers, err := td.conn.Execute(netlink.Message{Header: header, Data: append(nfgenmsg, body...)})
	if err != nil {
		return d, err
	}
	h := sha256.New()
	listsElements := p.request == unix.NFT_MSG_GETSETELEM
	if !listsElements {
		d.memberCount = len(answers)
	}
	for _, m := range answers {
		all, err := netlink.NewAttributeDecoder(m.Data[min(len(nfgenmsg), len(m.Data)):])
		if err != nil {
			return d, err
		}
		all.ByteOrder = binary.BigEndian
		for all.Next() {
			if slices.Contains(hashedAttrsByRequest[p.request], all.Type()) {
				h.Write(all.Bytes())
			} else if p == tableFlagsPart(t) && all.Type() == unix.NFTA_TABLE_USE {
				d.memberCount = int(all.Uint32())
			}
			if listsElements && all.Type() == unix.NFTA_SET_ELEM_LIST_ELEMENTS {
				all.Nested(func(elements *netlink.AttributeDecoder) error {
					d.memberCount += elements.Len()
					return nil
				})
			}
		}
	}
	h.Sum(d.sum[:0])
	return d, nil
}

// kernelTables yields the one or two nftables tables that t consists of, each with its chains.
func (t *table) kernelTables(yield func(*nftables.Table, []chain) bool) {
	if yield(t.Table, t.chains) && len(t.netdevChains) > 0 {
		yield(t.netdevTable, t.netdevChains)
	}
}
