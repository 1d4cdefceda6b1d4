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
	"saru/internal/checkd/cluster/wire"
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

// record encodes o as "drain,tcp,10.0.0.1:80,0,false,10.0.1.1:0,yes".
func (o *Order) record() record {
	id := o.Selector.Service
	subject := fmt.Sprintf("%s,%s,%s,%d,%t,%s,", o.Topic, id.Protocol, id.Addr.AppendTo(nil), id.Mark, id.IPv6, o.Selector.Server.AppendTo(nil))
	return record{keyOf(kindOrder, subject), firm, o.Serial, subject + o.Value, o.Since}
}

func (r *record) isCancelled() bool { return strings.HasSuffix(r.value, ",") }

func (r *record) order() (o Order, valid bool) {
	f := strings.Split(r.value, ",")
	if len(f) != 7 || len(r.value) > wire.MaxText || r.value != printable.Line(r.value, '?') {
		return o, false
	}
	// A field that does not parse fails the comparison below.
	addr, _ := netip.ParseAddrPort(f[2])
	mark, _ := strconv.ParseUint(f[3], 10, 32)
	server, _ := netip.ParseAddrPort(f[5])
	id := health.ServiceID{Protocol: f[1], Addr: addr, Mark: uint32(mark), IPv6: f[4] == "true"}
	o = Order{f[0], health.Selector{Service: id, Server: server}, f[6], r.serial, r.since}
	return o, o.record() == *r
}

func (c *Core) applyOrder(r *record) bool {
	o, valid := r.order()
	if !valid {
		return false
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

// Restore adds the orders of an earlier run. The peers' newer ones will replace them.
func (c *Core) Restore(orders []Order) {
	for _, o := range orders {
		if r := o.record(); r.serial <= wire.MaxSerial && r.supersedes(c.store.records[r.Key]) {
			c.keep(r)
		}
	}
}

// Drain gives the selected servers weight 0.
func (c *Core) Drain(s health.Selector, now time.Time) error {
	return c.command(topicDrain, s, "yes", now)
}

// Enable ends every drain of the selected servers.
func (c *Core) Enable(s health.Selector, now time.Time) error {
	for other, drained := range c.state.Drains {
		if both, overlap := intersect(s, other); drained && overlap && both != other {
			return c.command(topicDrain, s, "no", now)
		}
	}
	return c.command(topicDrain, s, "", now)
}

// Force overrules the probes of the selected servers. Unknown cancels the orders within s.
func (c *Core) Force(s health.Selector, status health.Status, now time.Time) error {
	if status == health.Unknown {
		return c.command(topicForce, s, "", now)
	}
	return c.command(topicForce, s, status.String(), now)
}

// command makes an order hold for all of s. In the table the narrowest order holds, so
// those within s are cancelled, and those that cut across s get an exception.
func (c *Core) command(topic string, s health.Selector, value string, now time.Time) error {
	order := func(s health.Selector, value string) record {
		return (&Order{Topic: topic, Selector: s, Value: value, Since: now}).record()
	}
	if _, valid := new(order(s, value)).order(); !valid {
		return errors.New("the address of the service or server is not valid")
	}
	var cancelled, added []record
	if value != "" || len(c.peers) < len(c.contacts) { // an absent director may hold the order
		added = append(added, order(s, value))
	}
	for _, old := range c.Orders() {
		switch both, overlap := intersect(s, old.Selector); {
		case old.Topic != topic || old.Value == "" || !overlap:
		case both == old.Selector && (both != s || value == ""):
			cancelled = append(cancelled, order(both, ""))
		case both != s && value != "" && old.Value != value:
			added = append(added, order(both, value))
		}
	}
	if value != "" && c.store.count[kindOrder]+len(added) > maxOrders {
		return errTooManyOrders
	}
	for _, r := range slices.Concat(cancelled, added) {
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

func coversService(wide, id health.ServiceID) bool { return wide == health.ServiceID{} || wide == id }

func coversServer(wide, server netip.AddrPort) bool {
	return !wide.IsValid() || wide == server || wide.Port() == 0 && wide.Addr() == server.Addr()
}
