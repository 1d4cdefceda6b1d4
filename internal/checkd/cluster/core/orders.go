package core

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"saru/health"
	"saru/internal/printable"
)

const maxOrders = 1 << 14 // cancelled ones included

var errTooManyOrders = fmt.Errorf("the cluster remembers %d drains and forced verdicts already; cancelled ones expire after 35 days", maxOrders)

// The two topics of orders, and their values. The empty value cancels an order.
const (
	topicDrain = "drain" // "yes", or "no" as an exception from a wider drain
	topicForce = "force" // "up" or "down"
)

// An Order is an operator's command that holds on all directors.
type Order struct {
	Topic    string          `json:"topic"`
	Selector health.Selector `json:"selector"`
	Value    string          `json:"value"`
	Serial   uint64          `json:"serial"`
	Since    time.Time       `json:"since"`
}

// formatSelector encodes a selector as "tcp,10.0.0.1:80,0,false,10.0.1.1:0".
func formatSelector(s health.Selector) string {
	id := s.Service
	return fmt.Sprintf("%s,%s,%d,%t,%s", id.Protocol, id.Addr.AppendTo(nil), id.Mark, id.IPv6, s.Server.AppendTo(nil))
}

func parseSelector(text string) (s health.Selector, valid bool) {
	f := strings.Split(text, ",")
	if len(f) != 5 {
		return s, false
	}
	// A field that does not parse fails the comparison below.
	addr, _ := netip.ParseAddrPort(f[1])
	mark, _ := strconv.ParseUint(f[2], 10, 32)
	s.Service = health.ServiceID{Protocol: f[0], Addr: addr, Mark: uint32(mark), IPv6: f[3] == "true"}
	s.Server, _ = netip.ParseAddrPort(f[4])
	return s, formatSelector(s) == text
}

// record encodes o as its topic, selector and value, with commas between them.
func (o *Order) record() record {
	subject := o.Topic + "," + formatSelector(o.Selector) + ","
	return record{keyOf(kindOrder, subject), firm, o.Serial, subject + o.Value, o.Since}
}

func newOrder(topic string, s health.Selector, value string, now time.Time) record {
	return (&Order{Topic: topic, Selector: s, Value: value, Since: now}).record()
}

func (r *record) isCancelled() bool { return strings.HasSuffix(r.value, ",") }

func (r *record) order() (o Order, valid bool) {
	first, last := strings.Index(r.value, ","), strings.LastIndex(r.value, ",")
	if first == last || len(r.value) > maxTextSize || r.value != printable.Line(r.value, '?') {
		return o, false
	}
	s, _ := parseSelector(r.value[first+1 : last]) // a bad one fails the comparison
	o = Order{r.value[:first], s, r.value[last+1:], r.serial, r.since}
	return o, o.record() == *r
}

func (c *Core) applyOrder(r *record) bool {
	o, valid := r.order()
	if !valid {
		return false
	}
	if o.isMark() {
		c.news.Table, c.urgent = true, true
		return true
	}
	switch o.Topic + "=" + o.Value {
	case "drain=yes", "drain=no":
		c.state.Drains[o.Selector] = o.Value == "yes"
	case "drain=":
		delete(c.state.Drains, o.Selector)
	case "force=up":
		c.state.Forced[o.Selector] = health.Up
	case "force=down":
		c.state.Forced[o.Selector] = health.Down
	case "force=":
		delete(c.state.Forced, o.Selector)
	default:
		return false
	}
	for _, s := range c.services {
		if coversService(o.Selector.Service, s.ID) {
			s.noteCause(r.since)
			c.touch(s)
		}
	}
	c.news.Table, c.urgent = true, true
	return true
}

// Orders returns all orders, with the cancelled ones.
func (c *Core) Orders() (all []Order) {
	for _, r := range c.store.global(kindOrder) {
		o, _ := r.order() // applyOrder has validated it
		all = append(all, o)
	}
	return all
}

// OrdersInForce returns the orders without the cancelled ones and the marks of files.
func (c *Core) OrdersInForce() []Order {
	return slices.DeleteFunc(c.Orders(), func(o Order) bool { return o.Value == "" || o.isMark() })
}

// MemberOrders are the orders that hold for one real server of one service.
type MemberOrders struct {
	Drained bool
	ByFile  bool // A file in some director's maintenance_dir drains it.
	Forced  health.Status
}

// OrdersFor returns the orders that hold for m.
func (c *Core) OrdersFor(m health.Member) (o MemberOrders) {
	o.Drained, o.Forced = c.state.Orders(m)
	o.ByFile = o.Drained && (c.isFromFile(health.Selector{Server: m.Server}) || c.isFromFile(health.Selector{Server: netip.AddrPortFrom(m.Server.Addr(), 0)}))
	return o
}

// Restore adds the orders of an earlier run. The peers' newer ones will replace them.
func (c *Core) Restore(orders []Order) {
	for _, o := range orders {
		if r := o.record(); r.serial <= maxSerial && r.supersedes(c.store.records[r.Key]) {
			c.keep(r)
		}
	}
}

// Drain gives the selected servers weight 0.
func (c *Core) Drain(s health.Selector, now time.Time) error {
	return c.command(topicDrain, s, "yes", now)
}

// Enable ends every drain of the selected servers, and the words of their agents.
func (c *Core) Enable(s health.Selector, now time.Time) error {
	c.clearWords(s, now)
	if c.cutsIntoDrain(s) {
		return c.command(topicDrain, s, "no", now)
	}
	err := c.command(topicDrain, s, "", now)
	for _, o := range c.OrdersInForce() {
		if o.Value == "no" && !c.cutsIntoDrain(o.Selector) { // the exception has lost its drain
			c.publish(newOrder(topicDrain, o.Selector, "", now), now)
		}
	}
	return err
}

// cutsIntoDrain reports whether s selects a part of some drain, but not all of it.
func (c *Core) cutsIntoDrain(s health.Selector) bool {
	for other, drained := range c.state.Drains {
		if both, overlap := intersect(s, other); drained && overlap && both != other {
			return true
		}
	}
	return false
}

// Force overrules the probes of the selected servers. Unknown ends that.
func (c *Core) Force(s health.Selector, status health.Status, now time.Time) error {
	if status == health.Unknown {
		return c.endForce(s, now)
	}
	return c.command(topicForce, s, status.String(), now)
}

// endForce cancels the forced verdicts that touch s. Version 0.2.0 knows no exceptions from
// them, so a wider one is replaced by an order for each of its members outside s.
func (c *Core) endForce(s health.Selector, now time.Time) error {
	var wider []health.Selector
	for _, o := range c.OrdersInForce() {
		if both, overlap := intersect(s, o.Selector); o.Topic == topicForce && overlap && both != o.Selector {
			wider = append(wider, o.Selector)
		}
	}
	var records []record
	for _, service := range c.services {
		for i := 0; i < len(service.Servers) && len(wider) > 0; i++ {
			m := use{service, &service.Servers[i]}.member()
			if !covers(s, m) && slices.ContainsFunc(wider, func(w health.Selector) bool { return covers(w, m) }) {
				records = append(records, newOrder(topicForce, health.Selector(m), c.OrdersFor(m).Forced.String(), now))
			}
		}
	}
	// Under direct routing to a mark, a member has port 0, and its selector may be a wider one.
	for _, w := range wider {
		if cancel := newOrder(topicForce, w, "", now); !slices.ContainsFunc(records, func(r record) bool { return r.Key == cancel.Key }) {
			records = append(records, cancel)
		}
	}
	if err := c.publishOrders(records, now); err != nil {
		return err
	}
	return c.command(topicForce, s, "", now)
}

// command makes an order hold for all of s. In the table the narrowest order holds, so
// those within s are cancelled, and those that cut across s get an exception.
func (c *Core) command(topic string, s health.Selector, value string, now time.Time) error {
	order := func(s health.Selector, value string) record { return newOrder(topic, s, value, now) }
	if _, valid := new(order(s, value)).order(); !valid {
		return errors.New("the address of the service or server is not valid")
	}
	var cancelled, added []record
	if value != "" || len(c.peers) < len(c.contacts) { // an absent director may hold the order
		added = append(added, order(s, value))
	}
	for _, old := range c.OrdersInForce() {
		switch both, overlap := intersect(s, old.Selector); {
		case old.Topic != topic || !overlap:
		case both == old.Selector && (both != s || value == ""):
			cancelled = append(cancelled, order(both, ""))
		case both != s && value != "" && (old.Value != value || c.isFromFile(old.Selector)): // a file may hide an exception
			added = append(added, order(both, value))
		}
	}
	return c.publishOrders(slices.Concat(cancelled, added), now)
}

// publishOrders writes all records or none. Cancelling always works.
func (c *Core) publishOrders(records []record, now time.Time) error {
	added := 0
	for _, r := range records {
		if !r.isCancelled() && c.store.records[r.Key] == nil {
			added++
		}
	}
	if added > 0 && c.store.count[kindOrder]+added > maxOrders {
		return errTooManyOrders
	}
	for _, r := range records {
		c.publish(r, now)
	}
	return nil
}

// intersect returns the selector of the members that a and b both match.
func intersect(a, b health.Selector) (both health.Selector, overlap bool) {
	both = a
	if coversService(a.Service, b.Service) {
		both.Service = b.Service
	}
	if coversServer(a.Server, b.Server) {
		both.Server = b.Server
	}
	return both, coversService(b.Service, both.Service) && coversServer(b.Server, both.Server)
}

func covers(s health.Selector, m health.Member) bool {
	return coversService(s.Service, m.Service) && coversServer(s.Server, m.Server)
}

func coversService(wide, id health.ServiceID) bool { return wide == health.ServiceID{} || wide == id }

func coversServer(wide, server netip.AddrPort) bool {
	return !wide.IsValid() || wide == server || wide.Port() == 0 && wide.Addr() == server.Addr()
}
