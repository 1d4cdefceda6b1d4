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

// A fingerprint identifies a table as the kernel describes it, without the elements of
// its sets. It has parts, so that an edit can renew just those that it writes.
type fingerprint map[part]digest

// A part is the answer to one request. Rules are requested by chain: the kernel begins each
// datagram of a listing by skipping all earlier rules (__nf_tables_dump_rules).
type part struct {
	get    netlink.HeaderType
	family nftables.TableFamily
	chain  string
}

func flagsOf(t *nftables.Table) part {
	return part{unix.NFT_MSG_GETTABLE, t.Family, ""}
}

func setsOf(t *nftables.Table) part {
	return part{unix.NFT_MSG_GETSET, t.Family, ""}
}

func countersOf(t *nftables.Table) part {
	return part{unix.NFT_MSG_GETOBJ, t.Family, ""}
}

func hookOf(t *nftables.Table, c chain) part {
	return part{unix.NFT_MSG_GETCHAIN, t.Family, c.name}
}

func rulesOf(t *nftables.Table, c chain) part {
	return part{unix.NFT_MSG_GETRULE, t.Family, c.name}
}

// hashed are the attributes that count in each kind of part.
var hashed = map[netlink.HeaderType][]uint16{
	unix.NFT_MSG_GETTABLE: {unix.NFTA_TABLE_FLAGS},
	unix.NFT_MSG_GETCHAIN: {unix.NFTA_CHAIN_HOOK, unix.NFTA_CHAIN_POLICY},
	unix.NFT_MSG_GETRULE:  {unix.NFTA_RULE_HANDLE, unix.NFTA_RULE_EXPRESSIONS},
}

type digest struct {
	sum     [sha256.Size]byte
	members int // what a listing has, or a table's chains, sets and counters together
}

// fits reports whether d is as the part p was recorded. A table may seem to have fewer
// members: the kernel subtracts those that a transaction deletes before it commits or aborts
// (nft_delchain). "nft -c" does that to us with a file that flushes the ruleset. A member
// that is really gone shows in another part.
func (f fingerprint) fits(p part, d digest) bool {
	if p.get == unix.NFT_MSG_GETTABLE {
		return d.sum == f[p].sum && d.members <= f[p].members
	}
	return d == f[p]
}

// An inspector notices when another program changes a table. It reads that table alone,
// however large the ruleset is. It uses netlink directly, because package nftables drops
// a hook's devices. It is not safe for concurrent use.
type inspector struct {
	conn *netlink.Conn
	want fingerprint

	// undercounted says that the last look found too few members: see fits. An added chain
	// shows in no other part, and an aborted transaction starts no new generation.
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

// record takes the fingerprint of a table that was just written, with so many sets and
// counters. The gate has none.
func (in *inspector) record(t *table, sets, counters int) (err error) {
	in.want = fingerprint{}
	members := map[part]int{setsOf(t.Table): sets, countersOf(t.Table): counters}
	for half, chains := range t.halves {
		err = cmp.Or(err, in.recordPart(half, flagsOf(half)))
		for _, p := range []part{setsOf(half), countersOf(half)} {
			err = cmp.Or(err, in.recordListing(half, p, members[p]))
		}
		flags := in.want[flagsOf(half)] // its count may be too low: see fits
		flags.members = len(chains) + in.want[setsOf(half)].members + in.want[countersOf(half)].members
		in.want[flagsOf(half)] = flags
		err = cmp.Or(err, in.recordChains(half, chains))
	}
	return err
}

// recordChains records the hooks and rules of new chains.
func (in *inspector) recordChains(t *nftables.Table, chains []chain) (err error) {
	for _, c := range chains {
		if c.hook != nil {
			err = cmp.Or(err, in.recordPart(t, hookOf(t, c)))
		}
	}
	return cmp.Or(err, in.recordRules(t, chains))
}

func (in *inspector) recordPart(t *nftables.Table, p part) (err error) {
	in.want[p], err = in.readUntil(t, p, func(digest) bool { return true })
	return err
}

// recordListing refuses a listing with more or fewer than n members. Another program's
// transaction can falsify a listing: see readings.
func (in *inspector) recordListing(t *nftables.Table, p part, n int) (err error) {
	in.want[p], err = in.readUntil(t, p, func(d digest) bool { return d.members == n })
	return err
}

// recordRules records rules that were just written.
func (in *inspector) recordRules(t *nftables.Table, chains []chain) error {
	for _, c := range chains {
		if err := in.recordListing(t, rulesOf(t, c), len(c.rules)); err != nil {
			return err
		}
	}
	return nil
}

func (in *inspector) forget(t *nftables.Table, chains []chain) {
	for _, c := range chains {
		delete(in.want, hookOf(t, c))
		delete(in.want, rulesOf(t, c))
	}
}

// grow expects more chains and sets in a table, or fewer.
func (in *inspector) grow(t *nftables.Table, chains, sets int) {
	for p, n := range map[part]int{flagsOf(t): chains + sets, setsOf(t): sets} {
		d := in.want[p]
		d.members += n
		in.want[p] = d
	}
}

// unchanged reports whether t still has the recorded fingerprint. transaction says whether
// there was one since t was last found unchanged.
//
// Without one only the hooks at interfaces are read, which change when the interface is
// deleted: Linux 6.1 drops the chain, and 6.12.113 keeps it without a hook (nft_netdev_event
// in net/netfilter/nft_chain_filter.c).
func (in *inspector) unchanged(t *table, transaction bool) (same bool, err error) {
	transaction = transaction || in.undercounted
	undercounted := false
	for half, chains := range t.halves {
		check := func(p part) (d digest) {
			if err == nil {
				d, err = in.readUntil(half, p, func(d digest) bool { return in.want.fits(p, d) })
			}
			return d
		}
		for _, c := range chains {
			if c.hook != nil && (transaction || c.device != "") {
				check(hookOf(half, c))
			}
		}
		if !transaction {
			continue
		}
		if flags := flagsOf(half); check(flags).members < in.want[flags].members {
			undercounted = true
		}
		check(setsOf(half))
		check(countersOf(half))
		for batch := range batches(chains) {
			for _, c := range batch {
				check(rulesOf(half, c))
			}
		}
	}
	in.undercounted = undercounted
	if err != nil && !errors.Is(err, errChanged) && !errors.Is(err, unix.ENOENT) {
		return false, fmt.Errorf("nft: read table %s: %w", t.Name, err)
	}
	return err == nil, nil
}

// readUntil reads a part until it is as expected, a few times.
func (in *inspector) readUntil(t *nftables.Table, p part, expected func(digest) bool) (d digest, err error) {
	for range readings {
		if d, err = in.read(t, p); err == nil && expected(d) {
			return d, nil
		}
	}
	return digest{}, cmp.Or(err, errChanged)
}

func (in *inspector) read(t *nftables.Table, p part) (d digest, err error) {
	header := netlink.Header{Type: unix.NFNL_SUBSYS_NFTABLES<<8 | p.get, Flags: netlink.Request}
	names := netlink.NewAttributeEncoder()
	names.String(unix.NFTA_TABLE_NAME, t.Name) // equals NFTA_CHAIN_TABLE, NFTA_RULE_TABLE, and so on
	switch p.get {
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
			if slices.Contains(hashed[p.get], all.Type()) {
				h.Write(all.Bytes())
			} else if p == flagsOf(t) && all.Type() == unix.NFTA_TABLE_USE {
				d.members = int(all.Uint32())
			}
		}
	}
	h.Sum(d.sum[:0])
	return d, nil
}

// halves yields the kernel's tables that t consists of, each with its chains.
func (t *table) halves(yield func(*nftables.Table, []chain) bool) {
	if yield(t.Table, t.chains) && len(t.admits) > 0 {
		yield(t.gate, t.admits)
	}
}
