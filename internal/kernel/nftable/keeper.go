package nftable

import (
	"errors"

	"github.com/google/nftables"
)

// A Keeper maintains a table that only some machines need, such as the guard of a relaxed sysctl. It has a
// socket only while it has the table, in the network namespace of the first caller of Set. A Keeper is not
// safe for concurrent use.
type Keeper struct {
	table *Table
	conn  *nftables.Conn
	// version is that of the last Set that succeeded.
	version string
	// isRemoved is unset at first, because an earlier process may have left the table.
	isRemoved bool
}

// NewKeeper changes nothing in the kernel.
func NewKeeper(family nftables.TableFamily, name string) *Keeper {
	return &Keeper{table: New(family, name)}
}

func (k *Keeper) String() string { return "table " + FamilyName(k.table.Table) + " " + k.table.Name }

// Set writes the table, unless it Has that version. The version must change whenever the result of
// describe does.
func (k *Keeper) Set(version string, describe func() Content) error {
	if isCurrent, _ := k.Has(version); isCurrent {
		return nil
	}
	if err := k.open(); err != nil {
		return err
	}
	k.isRemoved = false
	if err := k.table.Replace(k.conn, describe()); err != nil {
		return err
	}
	k.version = version
	return nil
}

// Has reports whether the kernel has the table as Set wrote it for that version.
func (k *Keeper) Has(version string) (bool, error) {
	if k.conn == nil || version != k.version {
		return false, nil
	}
	return k.table.IsIntact(k.conn)
}

// Remove removes the table, also that of an earlier process. Further calls cost nothing.
func (k *Keeper) Remove() error {
	if k.isRemoved {
		return nil
	}
	// A process that cannot list the tables has made none.
	if k.conn == nil && !k.exists() {
		k.isRemoved = true
		return nil
	}
	if err := k.open(); err != nil {
		return err
	}
	err := k.table.Remove(k.conn)
	k.isRemoved = err == nil
	return errors.Join(err, k.Close())
}

// Close closes the socket, and leaves the table.
func (k *Keeper) Close() error {
	conn := k.conn
	if conn == nil {
		return nil
	}
	k.conn = nil
	return conn.CloseLasting()
}

func (k *Keeper) exists() bool {
	_, err := new(nftables.Conn).ListTableOfFamily(k.table.Name, k.table.Family)
	return err == nil
}

func (k *Keeper) open() (err error) {
	if k.conn == nil {
		k.conn, err = nftables.New(nftables.AsLasting())
	}
	return err
}
