package saru

import (
	"saru/internal/desired"
	"saru/internal/limit"
)

// A renewer is a Filter that renews its lease by datagrams over lo.
type renewer interface{ Renewable() error }

// A keptLease is the route of these datagrams, as a desired.Object. "ip addr flush dev lo"
// removes it. The kernel's lease then ends while the heartbeats go on.
type keptLease struct{ renewer }

func (l keptLease) String() string { return "the route that renews the lease" }

// Wanted implements desired.Object.
func (l keptLease) Wanted() desired.State { return desired.State{l.String(): "intact"} }

// Found implements desired.Object.
func (l keptLease) Found() (desired.State, error) {
	switch err := l.Renewable(); {
	case limit.IsExhausted(err):
		return nil, err
	case err != nil:
		return nil, nil
	}
	return l.Wanted(), nil
}

// Restore implements desired.Object. The error names the cure.
func (l keptLease) Restore() error { return l.Renewable() }
