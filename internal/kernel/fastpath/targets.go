package fastpath

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
)

// A Target names flows of which IPVS treats all packets alike, so that they may be learned.
type Target struct {
	// Protocol is unix.IPPROTO_TCP or unix.IPPROTO_UDP.
	Protocol uint8
	Network  netip.Prefix
	// Port is 0 for all ports. With another value Network must be a single address.
	Port uint16
}

// targetKey has the layout of struct fast_target in cache.h.
type targetKey struct {
	Bits              uint32
	Version, Protocol uint16
	Address           [16]byte
	Port              [8]byte
}

func (t Target) key() targetKey {
	const versionAndProtocolBits, addressBits, portBits = 32, 128, 16
	key := targetKey{Bits: uint32(versionAndProtocolBits + t.Network.Bits()), Version: 6, Protocol: uint16(t.Protocol)}
	if t.Network.Addr().Is4() {
		key.Version = 4
	}
	copy(key.Address[:], t.Network.Masked().Addr().AsSlice())
	if t.Port != 0 {
		key.Bits = versionAndProtocolBits + addressBits + portBits
		binary.BigEndian.PutUint16(key.Port[:], t.Port)
	}
	return key
}

// SetTargets replaces the targets. The flows of a removed one go back to IPVS at once.
func (p *Path) SetTargets(all []Target) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	isWanted := make(map[targetKey]bool, len(all))
	for _, t := range all {
		isWanted[t.key()] = true
	}
	if err := p.removeTargetsLocked(isWanted); err != nil {
		return err
	}
	for key := range isWanted {
		if p.targets[key] {
			continue
		}
		if err := p.Map(targetsMap).Put(&key, uint8(0)); err != nil {
			return fmt.Errorf("add a service: %w", err)
		}
		p.targets[key] = true
	}
	return nil
}

func (p *Path) removeTargetsLocked(isWanted map[targetKey]bool) error {
	var errs []error
	for key := range p.targets {
		if isWanted[key] {
			continue
		}
		err := p.Map(targetsMap).Delete(&key)
		if err == nil {
			delete(p.targets, key)
		}
		errs = append(errs, err)
	}
	if len(errs) == 0 {
		return nil
	}
	if err := errors.Join(append(errs, p.forgetLocked())...); err != nil {
		return fmt.Errorf("remove a service: %w", err)
	}
	return nil
}
