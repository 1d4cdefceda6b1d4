package settings

import (
	"errors"
	"fmt"
	"reflect"
	"slices"

	"saru/partition"
)

// This file derives the settings of a share whose addresses change while it runs. The directors
// agree on a division, and each applies it to the addresses that it has (rules A of
// docs/internals/protocol.md).

// A Division is the part of a plan that follows from the virtual services.
type Division struct {
	Services []partition.Service `json:"services"`
	Replies  []partition.Reply   `json:"replies"`
}

// Division returns the division in force. It may have services on addresses that s lacks.
func (s *Share) Division() Division {
	if s.inherited != nil {
		return *s.inherited
	}
	return Division{s.ServiceDivisions, s.NATReplyPorts}
}

// HasInheritedDivision reports whether the division in force was derived for other addresses.
func (s *Share) HasInheritedDivision() bool { return s.inherited != nil }

// WithDivision returns a copy of s with a division that was derived for other addresses.
func (s *Share) WithDivision(d Division) *Share {
	next := *s
	next.inherited, next.NATReplyPorts = &d, d.Replies
	next.ServiceDivisions = partition.Plan{Services: d.Services}.WithVIPs(s.VIPs).Services
	return &next
}

// WithAddressesOf returns a copy of s with the addresses, next hops, routes and rules of o. The
// division stays.
func (s *Share) WithAddressesOf(o *Share) *Share {
	next := *s
	next.VIPs, next.OwnerNetwork = o.VIPs, o.OwnerNetwork
	next.NextHops = s.chooseNextHops(o)
	if slices.Equal(s.VIPs, o.VIPs) {
		return &next
	}
	return next.WithDivision(s.Division())
}

// HasAddressesOf reports whether WithAddressesOf would change nothing.
func (s *Share) HasAddressesOf(o *Share) bool {
	return slices.Equal(s.VIPs, o.VIPs) && slices.Equal(s.NextHops, s.chooseNextHops(o)) && reflect.DeepEqual(s.OwnerNetwork, o.OwnerNetwork)
}

// AddresslessShape is like Shape, but leaves out the list of virtual addresses. Directors with
// the same result divide their common addresses alike. It is 0 if there is no valid plan.
func (s *Share) AddresslessShape() uint64 {
	p := s.Plan()
	p.Services = s.Division().Services
	plan, err := p.AddresslessShape()
	if err != nil || len(s.VIPs) == 0 {
		return 0
	}
	return s.hashWithPlan("addressless " + plan)
}

// CheckAddressChange returns why a share that started with s needs a restart to get the addresses
// of next, or nil.
func (s *Share) CheckAddressChange(next *Share) error {
	switch {
	case (s.OwnerNetwork == nil) != (next.OwnerNetwork == nil):
		return errors.New("share.local has changed")
	case s.HasAddresses() != next.HasAddresses():
		return errors.New("the share gets its first address, or loses its last")
	case !s.HasAddresses():
		return nil
	}
	for _, device := range next.AllInterfaces() {
		if !slices.Contains(s.AllInterfaces(), device) {
			return fmt.Errorf("the share does not have the interface %s yet", device)
		}
	}
	// The answers to real servers' outgoing connections would reach another director.
	if after := s.WithAddressesOf(next); s.RealServerSide != nil && after.OutboundVIP() != s.OutboundVIP() {
		return fmt.Errorf("%v is the source of the real servers' outgoing connections, and is no longer the first address", s.OutboundVIP())
	}
	if !slices.Equal(s.ListNATSources(), s.WithAddressesOf(next).ListNATSources()) {
		return errors.New("an interface's first address of a family is the source of full NAT, and has changed")
	}
	_, err := partition.NewDivider(s.WithAddressesOf(next).Plan())
	return err
}
