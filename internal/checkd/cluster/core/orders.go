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
	"saru/internal/base/printable"
)

// maxOrders bounds the stored orders, including the cancelled ones.
const maxOrders = 1 << 14

var errTooManyOrders = fmt.Errorf("the cluster remembers %d drains and forced verdicts already; cancelled ones expire after 35 days", maxOrders)

// The two topics of orders, and their values. The empty value cancels an order.
const (
	// orderTopicDrain has the value "yes", or "no" as an exception from a wider drain.
	orderTopicDrain = "drain"
	// orderTopicForce has the value "up" or "down".
	orderTopicForce = "force"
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

// toRecord encodes o as its topic, selector and value, with commas between them.
func (o *Order) toRecord() record {
	subject := o.Topic + "," + formatSelector(o.Selector) + ","
	return record{recordKey(kindOrder, subject), precedenceNormal, o.Serial, subject + o.Value, o.Since}
}

func newOrderRecord(topic string, s health.Selector, value string, now time.Time) record {
	return (&Order{Topic: topic, Selector: s, Value: value, Since: now}).toRecord()
}

func (r *record) isCancelledOrder() bool { return strings.HasSuffix(r.value, ",") }

func (r *record) parseOrder() (o Order, valid bool) {
	first, last := strings.Index(r.value, ","), strings.LastIndex(r.value, ",")
	if first == last || len(r.value) > maxTextSize || r.value != printable.Line(r.value, '?') {
		return o, false
	}
	// A bad selector fails the comparison below.
	s, _ := parseSelector(r.value[first+1 : last])
	o = Order{r.value[:first], s, r.value[last+1:], r.serial, r.writtenAt}
	return o, o.toRecord() == *r
}

func (c *Core) applyOrderRecord(r *record) bool {
	o, valid := r.parseOrder()
	if !valid {
		return false
	}
	if o.isFileMarker() {
		c.changesSinceTick.TableChanged, c.needsTick = true, true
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
			s.recordReadmissionCause(r.writtenAt)
			c.invalidateEntry(s)
		}
	}
	c.changesSinceTick.TableChanged, c.needsTick = true, true
	return true
}

// Orders returns all orders, with the cancelled ones.
func (c *Core) Orders() (all []Order) {
	for _, r := range c.store.clusterWideRecords(kindOrder) {
		// applyOrderRecord has validated the record.
		o, _ := r.parseOrder()
		all = append(all, o)
	}
	return all
}

// OrdersInForce returns the drains, their exceptions and the forced verdicts that hold now. It
// leaves out cancelled orders and the markers of maintenance files.
func (c *Core) OrdersInForce() []Order {
	return slices.DeleteFunc(c.Orders(), func(o Order) bool { return o.Value == "" || o.isFileMarker() })
}

// ServerOrders are the orders that hold for one real server of one service.
type ServerOrders struct {
	IsDrained bool
	// IsDrainedByFile is true if a file in some director's maintenance_dir drains the server.
	IsDrainedByFile bool
	ForcedStatus    health.Status
}

// OrdersFor returns the orders that hold for m.
func (c *Core) OrdersFor(m health.Member) (o ServerOrders) {
	o.IsDrained, o.ForcedStatus = c.state.Orders(m)
	o.IsDrainedByFile = o.IsDrained && (c.isDrainedByFile(health.Selector{Server: m.Server}) || c.isDrainedByFile(health.Selector{Server: netip.AddrPortFrom(m.Server.Addr(), 0)}))
	return o
}

// RestoreOrders adds the orders of an earlier run. The peers' newer ones will replace them.
func (c *Core) RestoreOrders(orders []Order) {
	for _, o := range orders {
		if r := o.toRecord(); r.serial <= maxRecordSerial && r.supersedes(c.store.records[r.Key]) {
			c.storeRecord(r)
		}
	}
}

// Drain gives the selected servers weight 0.
func (c *Core) Drain(s health.Selector, now time.Time) error {
	return c.issueOrder(orderTopicDrain, s, "yes", now)
}

// EnableServers ends every drain of the selected servers, and clears the flags of their agents.
func (c *Core) EnableServers(s health.Selector, now time.Time) error {
	c.clearAgentFlags(s, now)
	if c.selectsPartOfDrain(s) {
		return c.issueOrder(orderTopicDrain, s, "no", now)
	}
	err := c.issueOrder(orderTopicDrain, s, "", now)
	for _, o := range c.OrdersInForce() {
		// An exception whose drain has ended is cancelled too.
		if o.Value == "no" && !c.selectsPartOfDrain(o.Selector) {
			c.publishRecord(newOrderRecord(orderTopicDrain, o.Selector, "", now), now)
		}
	}
	return err
}

// selectsPartOfDrain reports whether s selects some, but not all, of the servers that an
// existing drain covers.
func (c *Core) selectsPartOfDrain(s health.Selector) bool {
	for other, drained := range c.state.Drains {
		if both, overlap := intersectSelectors(s, other); drained && overlap && both != other {
			return true
		}
	}
	return false
}

// ForceVerdict overrules the checks of the selected servers. The status Unknown ends that.
// A server that is forced up becomes the primary, and stays that after the order has ended.
func (c *Core) ForceVerdict(s health.Selector, status health.Status, now time.Time) error {
	if status == health.Unknown {
		return c.endForcedVerdicts(s, now)
	}
	err := c.issueOrder(orderTopicForce, s, status.String(), now)
	if err == nil && status == health.Up {
		c.forcePrimaries(s, now)
	}
	return err
}

// endForcedVerdicts cancels the forced verdicts of the servers that s selects. Version 0.2.0
// knows no exceptions from forced verdicts, so an order that also covers other servers is
// replaced by one order for each of those.
func (c *Core) endForcedVerdicts(s health.Selector, now time.Time) error {
	var wider []health.Selector
	for _, o := range c.OrdersInForce() {
		if both, overlap := intersectSelectors(s, o.Selector); o.Topic == orderTopicForce && overlap && both != o.Selector {
			wider = append(wider, o.Selector)
		}
	}
	var records []record
	for _, service := range c.services {
		for i := 0; i < len(service.Servers) && len(wider) > 0; i++ {
			m := dependentServer{service, &service.Servers[i]}.member()
			if !coversMember(s, m) && slices.ContainsFunc(wider, func(w health.Selector) bool { return coversMember(w, m) }) {
				records = append(records, newOrderRecord(orderTopicForce, health.Selector(m), c.OrdersFor(m).ForcedStatus.String(), now))
			}
		}
	}
	// A directly routed server of a firewall mark has port 0. Its new order may therefore have
	// the same selector as a wider one, which must then not be cancelled.
	for _, w := range wider {
		if cancel := newOrderRecord(orderTopicForce, w, "", now); !slices.ContainsFunc(records, func(r record) bool { return r.Key == cancel.Key }) {
			records = append(records, cancel)
		}
	}
	if err := c.publishOrders(records, now); err != nil {
		return err
	}
	return c.issueOrder(orderTopicForce, s, "", now)
}

// issueOrder makes a drain or a forced verdict hold for all servers that s selects. Where
// orders overlap the narrowest one wins. So older orders within s are cancelled, and for those
// that partly overlap s the new order is repeated on the overlap.
func (c *Core) issueOrder(topic string, s health.Selector, value string, now time.Time) error {
	order := func(s health.Selector, value string) record { return newOrderRecord(topic, s, value, now) }
	if _, valid := new(order(s, value)).parseOrder(); !valid {
		return errors.New("the address of the service or server is not valid")
	}
	var cancelled, added []record
	// A cancellation is recorded too while a director is absent, because that one may hold the
	// order.
	if value != "" || len(c.peers) < len(c.candidatePeerAddrs) {
		added = append(added, order(s, value))
	}
	for _, old := range c.OrdersInForce() {
		switch both, overlap := intersectSelectors(s, old.Selector); {
		case old.Topic != topic || !overlap:
		case both == old.Selector && (both != s || value == ""):
			cancelled = append(cancelled, order(both, ""))
		// An old order with the same value counts too if it comes from a maintenance file,
		// because removing the file may bring an earlier exception back.
		case both != s && value != "" && (old.Value != value || c.isDrainedByFile(old.Selector)):
			added = append(added, order(both, value))
		}
	}
	return c.publishOrders(slices.Concat(cancelled, added), now)
}

// publishOrders stores all records and sends them to the peers, or none if that would exceed
// maxOrders. Cancellations are never refused.
func (c *Core) publishOrders(records []record, now time.Time) error {
	added := 0
	for _, r := range records {
		if !r.isCancelledOrder() && c.store.records[r.Key] == nil {
			added++
		}
	}
	if added > 0 && c.store.countByKind[kindOrder]+added > maxOrders {
		return errTooManyOrders
	}
	for _, r := range records {
		c.publishRecord(r, now)
	}
	return nil
}

// intersectSelectors returns the selector of the members that a and b both match.
func intersectSelectors(a, b health.Selector) (both health.Selector, overlap bool) {
	both = a
	if coversService(a.Service, b.Service) {
		both.Service = b.Service
	}
	if coversServer(a.Server, b.Server) {
		both.Server = b.Server
	}
	return both, coversService(b.Service, both.Service) && coversServer(b.Server, both.Server)
}

func coversMember(s health.Selector, m health.Member) bool {
	return coversService(s.Service, m.Service) && coversServer(s.Server, m.Server)
}

func coversService(wide, id health.ServiceID) bool { return wide == health.ServiceID{} || wide == id }

func coversServer(wide, server netip.AddrPort) bool {
	return !wide.IsValid() || wide == server || wide.Port() == 0 && wide.Addr() == server.Addr()
}
