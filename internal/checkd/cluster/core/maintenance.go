package core

import (
	"net/netip"
	"strings"
	"time"

	"saru/health"
)

// A file in maintenance_dir drains its server by ordinary drain orders, which directors of all
// versions obey. To tell them from the operator's, each such order is followed by a marker: a
// second order with the same selector, but with fileMarkerPrefix before the protocol, so that
// it matches no service. When the file is removed, only the orders that are still older than
// their markers are undone. A drain that the operator gave later therefore stays.
//
// A marker's value is "no" if the file's order replaced an exception from a wider drain, and
// "yes" if it replaced nothing.
const fileMarkerPrefix = "file-"

func fileMarkerSelector(s health.Selector) health.Selector {
	s.Service.Protocol = fileMarkerPrefix + s.Service.Protocol
	return s
}

func (o *Order) isFileMarker() bool {
	return strings.HasPrefix(o.Selector.Service.Protocol, fileMarkerPrefix)
}

// findDrainOrder returns the drain order or the maintenance file's marker with exactly this
// selector, or a zero Order.
func (c *Core) findDrainOrder(s health.Selector) (o Order) {
	if r := c.store.records[newOrderRecord(orderTopicDrain, s, "", time.Time{}).Key]; r != nil {
		o, _ = r.parseOrder()
	}
	return o
}

// isDrainedByFile reports whether the drain with exactly this selector comes from a file in
// maintenance_dir, and not from the operator.
func (c *Core) isDrainedByFile(s health.Selector) bool {
	mark := c.findDrainOrder(fileMarkerSelector(s))
	return mark.Value != "" && mark.Serial > c.findDrainOrder(s).Serial
}

// BeginMaintenance drains a server for a file in maintenance_dir.
func (c *Core) BeginMaintenance(server netip.AddrPort, now time.Time) error {
	var records []record
	replace := func(s health.Selector, markValue string) {
		records = append(records, newOrderRecord(orderTopicDrain, s, "yes", now), newOrderRecord(orderTopicDrain, fileMarkerSelector(s), markValue, now))
	}
	whole := health.Selector{Server: server}
	if _, exists := c.state.Drains[whole]; !exists {
		replace(whole, "yes")
	}
	for _, o := range c.OrdersInForce() {
		if o.Topic == orderTopicDrain && o.Value == "no" && coversServer(server, o.Selector.Server) {
			replace(o.Selector, "no")
		}
	}
	return c.publishOrders(records, now)
}

// AdoptMaintenance records that an existing drain, which version 0.2.0 gave without a marker,
// comes from a file in maintenance_dir. EndMaintenance can then end it.
func (c *Core) AdoptMaintenance(server netip.AddrPort, now time.Time) error {
	if whole := (health.Selector{Server: server}); c.state.Drains[whole] && !c.isDrainedByFile(whole) {
		return c.publishOrders([]record{newOrderRecord(orderTopicDrain, fileMarkerSelector(whole), "yes", now)}, now)
	}
	return nil
}

// EndMaintenance ends the drain that BeginMaintenance gave for a file in maintenance_dir. The
// operator's drains stay.
func (c *Core) EndMaintenance(server netip.AddrPort, now time.Time) {
	for _, mark := range c.Orders() {
		s := mark.Selector
		s.Service.Protocol = strings.TrimPrefix(s.Service.Protocol, fileMarkerPrefix)
		wroteIt := s == health.Selector{Server: server} || mark.Value == "no" && coversServer(server, s.Server)
		if !mark.isFileMarker() || mark.Value == "" || !wroteIt {
			continue
		}
		former := ""
		if mark.Value == "no" {
			former = "no"
		}
		if c.isDrainedByFile(s) {
			c.publishRecord(newOrderRecord(orderTopicDrain, s, former, now), now)
		}
		c.publishRecord(newOrderRecord(orderTopicDrain, mark.Selector, "", now), now)
	}
}
