package core

import (
	"net/netip"
	"strings"
	"time"

	"saru/health"
)

// A file in maintenance_dir drains its server by ordinary orders, which directors of all versions
// obey. Each such order has a mark: a later order on the same selector, but with markPrefix before
// the protocol, so that it matches no service. When the file goes, the orders that nobody has
// written since their marks are undone. The operator's drains therefore stay.
//
// A mark's value is "no" if the order replaced an exception, and "yes" if it replaced nothing.
const markPrefix = "file-"

func markOf(s health.Selector) health.Selector {
	s.Service.Protocol = markPrefix + s.Service.Protocol
	return s
}

func (o *Order) isMark() bool { return strings.HasPrefix(o.Selector.Service.Protocol, markPrefix) }

// drainOrder returns the drain or the mark with exactly this selector, or a zero Order.
func (c *Core) drainOrder(s health.Selector) (o Order) {
	if r := c.store.records[newOrder(topicDrain, s, "", time.Time{}).Key]; r != nil {
		o, _ = r.order()
	}
	return o
}

// isFromFile reports whether a file wrote the drain with exactly this selector.
func (c *Core) isFromFile(s health.Selector) bool {
	mark := c.drainOrder(markOf(s))
	return mark.Value != "" && mark.Serial > c.drainOrder(s).Serial
}

// BeginMaintenance drains a server for a file in maintenance_dir.
func (c *Core) BeginMaintenance(server netip.AddrPort, now time.Time) error {
	var records []record
	replace := func(s health.Selector, markValue string) {
		records = append(records, newOrder(topicDrain, s, "yes", now), newOrder(topicDrain, markOf(s), markValue, now))
	}
	whole := health.Selector{Server: server}
	if _, exists := c.state.Drains[whole]; !exists {
		replace(whole, "yes")
	}
	for _, o := range c.OrdersInForce() {
		if o.Topic == topicDrain && o.Value == "no" && coversServer(server, o.Selector.Server) {
			replace(o.Selector, "no")
		}
	}
	return c.publishOrders(records, now)
}

// AdoptMaintenance marks a drain that version 0.2.0 gave for a file.
func (c *Core) AdoptMaintenance(server netip.AddrPort, now time.Time) error {
	if whole := (health.Selector{Server: server}); c.state.Drains[whole] && !c.isFromFile(whole) {
		return c.publishOrders([]record{newOrder(topicDrain, markOf(whole), "yes", now)}, now)
	}
	return nil
}

// EndMaintenance undoes BeginMaintenance.
func (c *Core) EndMaintenance(server netip.AddrPort, now time.Time) {
	for _, mark := range c.Orders() {
		s := mark.Selector
		s.Service.Protocol = strings.TrimPrefix(s.Service.Protocol, markPrefix)
		wroteIt := s == health.Selector{Server: server} || mark.Value == "no" && coversServer(server, s.Server)
		if !mark.isMark() || mark.Value == "" || !wroteIt {
			continue
		}
		former := ""
		if mark.Value == "no" {
			former = "no"
		}
		if c.isFromFile(s) {
			c.publish(newOrder(topicDrain, s, former, now), now)
		}
		c.publish(newOrder(topicDrain, mark.Selector, "", now), now)
	}
}
