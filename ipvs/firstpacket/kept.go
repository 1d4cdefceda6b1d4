package firstpacket

import (
	"fmt"

	"saru/internal/desired"
)

// Table returns the Gate's nftables table as desired state. The queue needs no keeper:
// it belongs to the Gate's socket, and no other program can unbind it.
func (g *Gate) Table() desired.Object { return keptTable{g} }

type keptTable struct{ gate *Gate }

func (keptTable) String() string { return "nftables table " + tableName }

func (k keptTable) Wanted() desired.State { return desired.State{k.String(): "complete"} }

func (k keptTable) Found() (desired.State, error) {
	k.gate.mu.Lock()
	defer k.gate.mu.Unlock()
	switch n, err := holds(k.gate.installed); {
	case err != nil || n < 0:
		return nil, err
	case n != len(k.gate.targets):
		return desired.State{k.String(): fmt.Sprintf("left with %d of %d targets", n, len(k.gate.targets))}, nil
	}
	return k.Wanted(), nil
}

func (k keptTable) Restore() error {
	_, err := k.gate.Restore()
	return err
}
