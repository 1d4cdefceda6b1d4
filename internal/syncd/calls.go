package syncd

import (
	"errors"
	"hash/fnv"
	"math"
	"net/netip"
	"time"

	"saru/conntable"
)

// A persistence engine creates many templates for one client and service; SIP
// creates one per call id. The kernel distinguishes them by the engine's data
// (net/netfilter/ipvs/ip_vs_pe_sip.c, ip_vs_sip_ct_match). The mirror stores a hash
// of that data in the client's port, which templates do not use. Two calls of one
// client collide once in 65,535 times; the mirror then keeps the later one.

// keyCall gives a template of a persistence engine the key that it has in the
// mirror.
func keyCall(c *conntable.Connection) {
	if !c.Template || len(c.PEData) == 0 {
		return
	}
	h := fnv.New32a()
	h.Write(c.PEData)
	c.Client = netip.AddrPortFrom(c.Client.Addr(), uint16(1+h.Sum32()%math.MaxUint16))
}

// keyOf returns the mirror's key for a connection in the kernel's form.
func keyOf(c *conntable.Connection) conntable.Key {
	k := *c
	keyCall(&k)
	return k.Key
}

// isCall reports whether k is the key of a persistence engine's template.
func isCall(k *conntable.Key) bool { return k.Template && k.Client.Port() != 0 }

// clientOf returns the client as the kernel shows it.
func clientOf(k *conntable.Key) netip.AddrPort {
	if k.Template {
		return netip.AddrPortFrom(k.Client.Addr(), 0)
	}
	return k.Client
}

// errLeftAlone says that the kernel refused a deletion a moment ago.
var errLeftAlone = errors.New("the kernel does not take deletions")

// delete removes an entry from the kernel. A persistence engine's template whose
// data is unknown is left to expire.
//
// A stuck kernel blocks every attempt. So after one failure all deletions fail at
// once, until shortly before tellRefused runs again.
func (e *Engine) delete(c conntable.Connection) error {
	if isCall(&c.Key) && len(c.PEData) == 0 {
		return nil
	}
	if at := e.leftAlone.Load(); at != nil && time.Since(*at) < lostEvery/2 {
		return errLeftAlone
	}
	c.Client = clientOf(&c.Key)
	err := e.kernel.Delete(c)
	if err != nil {
		now := time.Now()
		e.leftAlone.Store(&now)
		e.log.Warn("cannot delete a connection from the kernel", "err", err)
	}
	return err
}
