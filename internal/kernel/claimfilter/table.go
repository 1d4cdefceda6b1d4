package claimfilter

import (
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nftable"
)

// A content is the part of a table that changes.
type content struct {
	vips       []nftable.Range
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

	// mayKeepSenders is set by Filter.AllowUnchangedRequests.
	mayKeepSenders bool
	// mayExist is set if the kernel has had the table, and it was not removed since.
	mayExist bool
	// unsupported is why the kernel refuses the table, or nil.
	unsupported error
}

// update gives the table a new content, in one transaction. It leaves the repair of an
// unchanged content to write.
func (t *table) update(c *nftables.Conn, want content) error {
	if reflect.DeepEqual(want, t.content) && t.mayExist == (len(want.vips) > 0) {
		return nil
	}
	intact, _ := t.isIntact(c)
	// A table that an earlier process left is replaced, since its sets may have other types.
	isOurs := t.mayExist && len(t.vips) > 0
	t.content = want
	if intact && isOurs && len(want.vips) > 0 {
		return t.table.Update(c, t.describe(want))
	}
	return t.write(c)
}

// write replaces the table, or removes it if it has no addresses.
func (t *table) write(c *nftables.Conn) (err error) {
	switch {
	case t.unsupported != nil:
	case len(t.vips) > 0:
		err = t.table.Replace(c, t.describe(t.content))
		if errors.Is(err, unix.EPERM) && t.mayKeepSenders {
			t.keepsSenders = true
			err = t.table.Replace(c, t.describe(t.content))
		}
	case t.mayExist:
		err = t.table.Remove(c)
	}
	if !t.mayExist && isUnsupported(err) {
		t.unsupported = describeUnsupported(t.is4)
		return nil
	}
	if err == nil && t.unsupported == nil {
		t.mayExist = len(t.vips) > 0
	}
	return err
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

// isIntact reports whether the kernel has the wanted table. That takes one request, unless the
// ruleset has had a transaction.
func (t *table) isIntact(c *nftables.Conn) (bool, error) {
	if len(t.vips) == 0 || t.unsupported != nil {
		return true, nil
	}
	return t.table.IsIntact(c)
}
