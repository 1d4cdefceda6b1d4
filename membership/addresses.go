package membership

import (
	"cmp"
	"encoding/binary"
	"time"
)

// Directors whose lists of virtual addresses differ can serve one share, because a bucket's
// flows to a common address are the same on all of them (rules A). Config.Shape and Config.Base
// cover the list, as releases up to 0.2.0 require. So each has a twin that leaves the list out,
// and two nodes compare the twins if both have them.

// Addressless holds the twins of Config.Shape and Config.Base that do not cover the list of
// virtual addresses. Directors with the same Addressless.Shape must divide every address that
// both have in the same way.
type Addressless struct{ Shape, Base uint64 }

// addresslessShapes is the part of a heartbeat that has the twins of Heartbeat.Shape,
// Change.Base and Change.Next. A twin of 0 is absent.
type addresslessShapes struct{ current, base, next uint64 }

const addresslessShapesSize = 24

func (s addresslessShapes) append(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(b, s.current)
	b = binary.BigEndian.AppendUint64(b, s.base)
	return binary.BigEndian.AppendUint64(b, s.next)
}

// A shapeID is a hash of settings, together with its addressless twin. Compare two with matches.
type shapeID struct{ full, addressless uint64 }

func (s shapeID) matches(o shapeID) bool {
	if s.addressless != 0 && o.addressless != 0 {
		return s.addressless == o.addressless
	}
	return s.full == o.full
}

func (s shapeID) isSet() bool { return s.full != 0 }

func (h *Heartbeat) currentShape() shapeID { return shapeID{h.Shape, h.addressless.current} }

func (h *Heartbeat) baseShape() shapeID { return shapeID{h.Change.Base, h.addressless.base} }

func (h *Heartbeat) nextShape() shapeID { return shapeID{h.Change.Next, h.addressless.next} }

func (c *Core) currentShape() shapeID { return shapeID{c.cfg.Shape, c.cfg.Addressless.Shape} }

// announcedAddresslessShapes returns the twins by which this node and its peers compare their
// settings.
//
// A joining director has none while an older director serves with other settings (rule A3). It
// cannot join then. If only the newer directors took it for one of theirs, the older one would
// wait for its vote and never get it.
func (c *Core) announcedAddresslessShapes() addresslessShapes {
	if c.state == Joining {
		for _, p := range c.peers {
			if c.isServingForeigner(p) && !p.knowsAddresslessShapes() {
				return addresslessShapes{}
			}
		}
	}
	return addresslessShapes{c.cfg.Addressless.Shape, c.cfg.Addressless.Base, c.division.nextShape.addressless}
}

func (p *peer) knowsAddresslessShapes() bool { return p.heartbeat.moreFlags&moreFlagAddressless != 0 }

// NodeWithFixedAddresses names a node that would take this director for foreign after a change
// of its addresses, or returns "". Such a node runs a release up to 0.2.0 (rule A2).
func (c *Core) NodeWithFixedAddresses() string {
	for _, p := range c.peers {
		if p.isHeard() && !p.knowsAddresslessShapes() && !c.isReplay(p) {
			return c.nameOf(p.id)
		}
	}
	return ""
}

// SetAddresses records that this director has another list of virtual addresses. shape and base
// are its new Config.Shape and Config.Base. Config.Addressless stays, so no vote is needed (rule
// A1). Call it only while no other division is prepared: see Withdraw.
func (c *Core) SetAddresses(now time.Duration, shape, base uint64) {
	c.beginInput(now)
	c.cfg.Shape = shape
	c.cfg.Base = base
	c.finishInput()
}

// DirectorsWithOtherAddresses returns the directors that this one hears, and that have another
// list of virtual addresses. The value for each name is that director's Config.Base, or its
// Config.Shape if it has none, and so changes with its list.
func (c *Core) DirectorsWithOtherAddresses() map[string]uint64 {
	others := map[string]uint64{}
	for _, p := range c.peers {
		hb := &p.heartbeat
		hasSameBase := c.cfg.Base != 0 && hb.Change.Base == c.cfg.Base
		hasSameList := hb.Shape == c.cfg.Shape || hasSameBase
		if !c.cfg.Witness && !hasSameList && c.isLiveDirector(p) {
			others[c.nameOf(p.id)] = cmp.Or(hb.Change.Base, hb.Shape)
		}
	}
	return others
}

// DirectorWithOtherDivision names a director whose division keeps this one from joining (rule
// R3), or returns "".
func (c *Core) DirectorWithOtherDivision() string {
	for _, p := range c.peers {
		if c.state == Joining && c.hasOtherDivision(p) {
			return c.nameOf(p.id)
		}
	}
	return ""
}
