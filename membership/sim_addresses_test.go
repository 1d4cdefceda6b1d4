package membership

import (
	"time"

	"saru/partition"
)

// shapesPerList makes a simulated shape tell its list of addresses: it is the addressless shape
// plus shapesPerList times the list's number.
const shapesPerList = 100

// configureAddresses gives a starting director the addresses of its file.
func (n *simNode) configureAddresses(cfg *Config) {
	cfg.Addressless = Addressless{Shape: cfg.Shape, Base: cfg.Base}
	cfg.Shape, cfg.Base = cfg.shapesWithList(n.w.addresses[n.index])
}

func (cfg *Config) shapesWithList(list uint64) (shape, base uint64) {
	if cfg.Addressless.Base != 0 {
		base = cfg.Addressless.Base + shapesPerList*list
	}
	return cfg.Addressless.Shape + shapesPerList*list, base
}

// shapeFor returns the shapes of a division, with the addresses that n serves.
func (n *simNode) shapeFor(division uint64) shapeID {
	if !n.w.faults.changingAddresses {
		return shapeID{full: division}
	}
	return shapeID{division + n.core.cfg.Shape/shapesPerList*shapesPerList, division}
}

func (n *simNode) offerDivision(division uint64) {
	if s := n.shapeFor(division); n.release == nil {
		n.core.PreparedAddressless(n.localTime(), s.full, s.addressless)
	} else {
		n.dividingCore().Prepared(n.localTime(), s.full)
	}
}

// changeAddresses edits some director's file from time to time, and reloads that director.
func (w *world) changeAddresses(end time.Duration) {
	if w.now < end {
		w.nodes[w.IntN(len(w.nodes))].reloadAddresses(w.Uint64N(3))
		w.after(w.randomDuration(0, 600*time.Millisecond), func() { w.changeAddresses(end) })
	}
}

// reloadAddresses does the daemon's part of a reload, unless the reload would have to wait.
func (n *simNode) reloadAddresses(list uint64) {
	if n.w.addresses[n.index] = list; !n.up || n.witness {
		return
	}
	n.input(n.run, func() {
		c, k := n.core, &n.kernel
		if c.NodeWithFixedAddresses() != "" || !c.Withdraw(n.localTime()) {
			return
		}
		shape, base := c.cfg.shapesWithList(list)
		c.SetAddresses(n.localTime(), shape, base)
		if k.stage == partition.Prepared && k.from != k.to {
			n.offerDivision(k.to)
		}
	})
}
