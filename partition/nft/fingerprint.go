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

// A fingerprint identifies a table as the kernel describes it, without the elements of its
// sets. It has one digest for each part of the table, so that an edit can renew just the parts
// that it writes.
type fingerprint map[tablePart]digest

// A tablePart is the piece of a table that one netlink request returns. Rules are requested
// chain by chain, because the kernel begins each datagram of a listing by skipping all earlier
// rules (__nf_tables_dump_rules).
type tablePart struct {
	request netlink.HeaderType
	family  nftables.TableFamily
	chain   string
}

func flagsPart(t *nftables.Table) tablePart {
	return tablePart{unix.NFT_MSG_GETTABLE, t.Family, ""}
}

func setsPart(t *nftables.Table) tablePart {
	return tablePart{unix.NFT_MSG_GETSET, t.Family, ""}
}

func countersPart(t *nftables.Table) tablePart {
	return tablePart{unix.NFT_MSG_GETOBJ, t.Family, ""}
}

func hookPart(t *nftables.Table, c chain) tablePart {
	return tablePart{unix.NFT_MSG_GETCHAIN, t.Family, c.name}
}

func rulesPart(t *nftables.Table, c chain) tablePart {
	return tablePart{unix.NFT_MSG_GETRULE, t.Family, c.name}
}

// hashedAttrs lists the attributes that enter the digest, for each type of request.
var hashedAttrs = map[netlink.HeaderType][]uint16{
	unix.NFT_MSG_GETTABLE: {unix.NFTA_TABLE_FLAGS},
	unix.NFT_MSG_GETCHAIN: {unix.NFTA_CHAIN_HOOK, unix.NFTA_CHAIN_POLICY},
	unix.NFT_MSG_GETRULE:  {unix.NFTA_RULE_HANDLE, unix.NFTA_RULE_EXPRESSIONS},
}

type digest struct {
	sum [sha256.Size]byte
	// members is the length of a listing. For the table itself it is the total of its chains,
	// sets and counters.
	members int
}

// matches reports whether d equals the recorded digest of part p. A table may appear to have
// fewer members than recorded, because the kernel subtracts those that a transaction deletes
// before it commits or aborts (nft_delchain). "nft -c" causes that with a file that flushes
// the ruleset. A member that is really gone shows in another part.
func (f fingerprint) matches(p tablePart, d digest) bool {
	if p.request == unix.NFT_MSG_GETTABLE {
		return d.sum == f[p].sum && d.members <= f[p].members
	}
	return d == f[p]
}

// An inspector notices when another program changes a table. It reads only that table, however
// large the ruleset is. It uses netlink directly, because package nftables drops a hook's
// devices. It is not safe for concurrent use.
type inspector struct {
	conn     *netlink.Conn
	recorded fingerprint

	// undercounted is set if the last check found too few members; see fingerprint.matches. It
	// forces a full check next time, because an added chain shows in no other part, and an
	// aborted transaction starts no new generation.
	undercounted bool
}

func (in *inspector) open() (err error) {
	if in.conn, err = netlink.Dial(unix.NETLINK_NETFILTER, nil); err != nil {
		return fmt.Errorf("nft: open a netlink socket: %w", err)
	}
	return nil
}

func (in *inspector) close() error {
	if in.conn == nil {
		return nil
	}
	return in.conn.Close()
}

var errChanged = fmt.Errorf("another program changed it: %w", ErrGone)

// record takes the fingerprint of a table that was just written. sets and counters are how
// many of each the inet table has. The netdev table has none.
func (in *inspector) record(t *table, sets, counters int) (err error) {
	in.recorded = fingerprint{}
	members := map[tablePart]int{setsPart(t.Table): sets, countersPart(t.Table): counters}
	for kt, chains := range t.kernelTables {
		err = cmp.Or(err, in.recordPart(kt, flagsPart(kt)))
		for _, p := range []tablePart{setsPart(kt), countersPart(kt)} {
			err = cmp.Or(err, in.recordListing(kt, p, members[p]))
		}
		// The kernel's count may be too low (see fingerprint.matches), so compute it.
		flags := in.recorded[flagsPart(kt)]
		flags.members = len(chains) + in.recorded[setsPart(kt)].members + in.recorded[countersPart(kt)].members
		in.recorded[flagsPart(kt)] = flags
		err = cmp.Or(err, in.recordChains(kt, chains))
	}
	return err
}

// recordChains records the hooks and rules of new chains.
func (in *inspector) recordChains(t *nftables.Table, chains []chain) (err error) {
	for _, c := range chains {
		if c.hook != nil {
			err = cmp.Or(err, in.recordPart(t, hookPart(t, c)))
		}
	}
	return cmp.Or(err, in.recordRules(t, chains))
}

func (in *inspector) recordPart(t *nftables.Table, p tablePart) (err error) {
	in.recorded[p], err = in.readUntil(t, p, func(digest) bool { return true })
	return err
}

// recordListing records a listing, and fails unless it has exactly n members. Another
// program's transaction can corrupt a listing; see maxReadAttempts.
func (in *inspector) recordListing(t *nftables.Table, p tablePart, n int) (err error) {
	in.recorded[p], err = in.readUntil(t, p, func(d digest) bool { return d.members == n })
	return err
}

// recordRules records rules that were just written.
func (in *inspector) recordRules(t *nftables.Table, chains []chain) error {
	for _, c := range chains {
		if err := in.recordListing(t, rulesPart(t, c), len(c.rules)); err != nil {
			return err
		}
	}
	return nil
}

func (in *inspector) forgetChains(t *nftables.Table, chains []chain) {
	for _, c := range chains {
		delete(in.recorded, hookPart(t, c))
		delete(in.recorded, rulesPart(t, c))
	}
}

// adjustCounts adds to the expected numbers of a table's chains and sets. The arguments may be
// negative.
func (in *inspector) adjustCounts(t *nftables.Table, chains, sets int) {
	for p, n := range map[tablePart]int{flagsPart(t): chains + sets, setsPart(t): sets} {
		d := in.recorded[p]
		d.members += n
		in.recorded[p] = d
	}
}

// isUnchanged reports whether t still has the recorded fingerprint. transaction is set if the
// ruleset has had a transaction since t was last found unchanged.
//
// Without a transaction only the hooks on interfaces are read. They change when their
// interface is deleted: Linux 6.1 drops the chain, and 6.12.113 keeps it without a hook
// (nft_netdev_event in net/netfilter/nft_chain_filter.c).
func (in *inspector) isUnchanged(t *table, transaction bool) (same bool, err error) {
	transaction = transaction || in.undercounted
	undercounted := false
	for kt, chains := range t.kernelTables {
		check := func(p tablePart) (d digest) {
			if err == nil {
				d, err = in.readUntil(kt, p, func(d digest) bool { return in.recorded.matches(p, d) })
			}
			return d
		}
		for _, c := range chains {
			if c.hook != nil && (transaction || c.device != "") {
				check(hookPart(kt, c))
			}
		}
		if !transaction {
			continue
		}
		if flags := flagsPart(kt); check(flags).members < in.recorded[flags].members {
			undercounted = true
		}
		check(setsPart(kt))
		check(countersPart(kt))
		for batch := range chainBatches(chains) {
			for _, c := range batch {
				check(rulesPart(kt, c))
			}
		}
	}
	in.undercounted = undercounted
	if err != nil && !errors.Is(err, errChanged) && !errors.Is(err, unix.ENOENT) {
		return false, fmt.Errorf("nft: read table %s: %w", t.Name, err)
	}
	return err == nil, nil
}

// readUntil reads a part until it is as expected, at most maxReadAttempts times.
func (in *inspector) readUntil(t *nftables.Table, p tablePart, expected func(digest) bool) (d digest, err error) {
	for range maxReadAttempts {
		if d, err = in.read(t, p); err == nil && expected(d) {
			return d, nil
		}
	}
	return digest{}, cmp.Or(err, errChanged)
}

func (in *inspector) read(t *nftables.Table, p tablePart) (d digest, err error) {
	header := netlink.Header{Type: unix.NFNL_SUBSYS_NFTABLES<<8 | p.request, Flags: netlink.Request}
	names := netlink.NewAttributeEncoder()
	// NFTA_TABLE_NAME has the same value as NFTA_CHAIN_TABLE, NFTA_RULE_TABLE and their like.
	names.String(unix.NFTA_TABLE_NAME, t.Name)
	switch p.request {
	case unix.NFT_MSG_GETCHAIN:
		names.String(unix.NFTA_CHAIN_NAME, p.chain)
	case unix.NFT_MSG_GETRULE:
		names.String(unix.NFTA_RULE_CHAIN, p.chain)
		header.Flags |= netlink.Dump
	case unix.NFT_MSG_GETSET, unix.NFT_MSG_GETOBJ:
		header.Flags |= netlink.Dump
	}
	body, err := names.Encode()
	if err != nil {
		return d, err
	}
	nfgenmsg := []byte{byte(p.family), unix.NFNETLINK_V0, 0, 0}
	answers, err := in.conn.Execute(netlink.Message{Header: header, Data: append(nfgenmsg, body...)})
	if err != nil {
		return d, err
	}
	h := sha256.New()
	d.members = len(answers)
	for _, m := range answers {
		all, err := netlink.NewAttributeDecoder(m.Data[min(len(nfgenmsg), len(m.Data)):])
		if err != nil {
			return d, err
		}
		all.ByteOrder = binary.BigEndian
		for all.Next() {
			if slices.Contains(hashedAttrs[p.request], all.Type()) {
				h.Write(all.Bytes())
			} else if p == flagsPart(t) && all.Type() == unix.NFTA_TABLE_USE {
				d.members = int(all.Uint32())
			}
		}
	}
	h.Sum(d.sum[:0])
	return d, nil
}

// kernelTables yields the one or two nftables tables that t consists of, each with its chains.
func (t *table) kernelTables(yield func(*nftables.Table, []chain) bool) {
	if yield(t.Table, t.chains) && len(t.gateChains) > 0 {
		yield(t.gateTable, t.gateChains)
	}
}
