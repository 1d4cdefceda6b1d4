package source

import (
	"context"
	"errors"
	"fmt"
	"net/netip"

	"golang.org/x/sys/unix"

	"saru/conntable"
	"saru/ipvs/usersync"
)

// Inject creates or updates entries. A permanent refusal is counted but not
// returned, because a retry would fail too.
func (k *moduleKernel) Inject(conns []conntable.Connection) error {
	changes, untouched := make([]usersync.Change, len(conns)), new(uint32)
	for i := range conns {
		changes[i] = usersync.Change{Connection: &conns[i], Packets: untouched, Expect: untouched}
	}
	return k.apply("inject", changes, k.client.Create)
}

// Delete removes an entry at once.
func (k *moduleKernel) Delete(c conntable.Connection) error {
	return k.apply("delete", []usersync.Change{{Connection: &c, Expect: new(uint32)}}, k.client.Delete)
}

// Settle returns at once: the module executes each command before it answers.
func (k *moduleKernel) Settle(context.Context) error { return nil }

// Lost returns 0: the module answers each command.
func (k *moduleKernel) Lost() uint64 { return 0 }

type command func([]usersync.Result, []usersync.Change) ([]usersync.Result, error)

func (k *moduleKernel) apply(what string, changes []usersync.Change, do command) error {
	results, err := do(nil, changes)
	for i, res := range results {
		if err := k.judge(what, &changes[i], res.Err(), do); err != nil {
			return err
		}
	}
	return err
}

// judge handles the result of one change. It returns only temporary errors, which
// call for a retry: ErrNotLoaded if the module was unloaded, and ENOMEM if entries
// arrive faster than the kernel frees memory.
func (k *moduleKernel) judge(what string, ch *usersync.Change, err error, do command) error {
	switch {
	case errors.Is(err, unix.EBUSY):
		err = k.contest(ch, do)
	case errors.Is(err, unix.ESTALE):
		err = k.replace(ch)
	}
	switch {
	case err == nil:
		k.injected.Add(1)
	case errors.Is(err, usersync.ErrNotLoaded), errors.Is(err, unix.ENOMEM):
		return err
	case errors.Is(err, errYield):
		k.yielded.Add(1)
	case errors.Is(err, unix.ENOENT): // gone already
	default:
		if k.refused.Add(1) == 1 {
			k.log.Warn("the kernel refuses a connection, further ones are counted", "what", what, "client", ch.Client, "virtual", ch.Virtual,
				"dest", ch.Dest, "state", ch.State, "err", explain(err, ch))
		}
	}
	return nil
}

// errYield says that the kernel's entry is newer.
var errYield = errors.New("the kernel's entry is newer")

// contestTries bounds the attempts when packets arrive between lookup and change.
const contestTries = 3

// contest changes an entry that packets have touched, if the mirror's state is
// newer.
func (k *moduleKernel) contest(ch *usersync.Change, do command) error {
	k.contested.Add(1)
	for range contestTries {
		rec, there, err := k.client.Find(ch.Connection)
		KeyCall(&rec.Connection)
		switch {
		case err != nil:
			return err
		case there && !k.mirror.Yields(&rec):
			return errYield
		}
		again := *ch
		if there {
			again.Expect = &rec.Packets
		}
		res, err := do(nil, []usersync.Change{again})
		if err != nil {
			return err
		}
		if err := res[0].Err(); !errors.Is(err, unix.EBUSY) {
			return err
		}
	}
	return errYield // it is in use
}

// replace deletes an untouched entry with another real server, and creates the
// closing connection ch instead. The kernel would otherwise reject ch as stale.
func (k *moduleKernel) replace(ch *usersync.Change) error {
	other := *ch.Connection
	other.Dest = netip.AddrPort{} // any real server
	res, err := k.client.Delete(nil, []usersync.Change{{Connection: &other, Expect: new(uint32)}})
	if err != nil {
		return err
	}
	switch err := res[0].Err(); {
	case errors.Is(err, unix.EBUSY):
		return errYield
	case err != nil && !errors.Is(err, unix.ENOENT):
		return err
	}
	if res, err = k.client.Create(nil, []usersync.Change{*ch}); err != nil {
		return err
	}
	return res[0].Err()
}

// explain adds the cure where there is one.
func explain(err error, ch *usersync.Change) error {
	if errors.Is(err, unix.ENOPROTOOPT) {
		return fmt.Errorf("%w: persistence engine %q is not loaded, \"modprobe ip_vs_pe_%s\" loads it", err, ch.PEName, ch.PEName)
	}
	return err
}
