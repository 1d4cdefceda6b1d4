package usersync

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"sync"
	"time"

	"github.com/mdlayher/genetlink"
	"golang.org/x/sys/unix"

	"saru/conntable"
	"saru/internal/kernel/nl"
)

// ErrNotLoaded is wrapped by errors that mean that the module is not loaded.
var ErrNotLoaded = errors.New("kernel module ip_vs_user_sync is not loaded")

// ErrVersion is wrapped by the error for a module of another version.
var ErrVersion = errors.New("kernel module ip_vs_user_sync has another version of its protocol")

// netlinkFamily describes the module's generic netlink family.
type netlinkFamily struct {
	id uint16
	// eventsGroup is the family's multicast group for events.
	eventsGroup uint32
	// controllerGroup is the multicast group in which generic netlink's controller reports
	// that a family, such as the module's, was removed.
	controllerGroup uint32
}

// resolveFamily looks the family up by name, which makes the kernel load the module if it is
// installed.
func resolveFamily() (netlinkFamily, error) {
	conn, err := genetlink.Dial(nil)
	if err != nil {
		return netlinkFamily{}, fmt.Errorf("open generic netlink: %w", err)
	}
	defer conn.Close()
	ours, err := conn.GetFamily(Family)
	if errors.Is(err, fs.ErrNotExist) {
		return netlinkFamily{}, fmt.Errorf("generic netlink family %s: %w; on Linux 6.1 to 6.12, load it with \"modprobe ip_vs_user_sync\"", Family, ErrNotLoaded)
	}
	if err != nil {
		return netlinkFamily{}, fmt.Errorf("generic netlink family %s: %w", Family, err)
	}
	if ours.Version != Version {
		return netlinkFamily{}, fmt.Errorf("generic netlink family %s: %w: %d, this program speaks %d; install the module that belongs to this program",
			Family, ErrVersion, ours.Version, Version)
	}
	f := netlinkFamily{id: ours.ID}
	if f.controllerGroup, err = findControllerGroup(conn); err != nil {
		return netlinkFamily{}, err
	}
	for _, g := range ours.Groups {
		if g.Name == eventsGroupName {
			f.eventsGroup = g.ID
		}
	}
	if f.eventsGroup == 0 {
		return netlinkFamily{}, fmt.Errorf("generic netlink family %s: no group %q: %w", Family, eventsGroupName, ErrVersion)
	}
	return f, nil
}

// checkLoaded returns ErrNotLoaded if the family has gone. It asks by the number, which does
// not make the kernel load the module.
func (f netlinkFamily) checkLoaded() error {
	s, err := openSocket()
	if err != nil {
		return err
	}
	defer s.close()
	err = s.send(ctrlFamilyID, unix.NLM_F_ACK, ctrlGetFamily, nl.AppendUint16(nil, ctrlAttrFamilyID, f.id))
	if err == nil {
		err = s.readReplies(func([]byte) error { return nil })
	}
	return explainError("look up", err)
}

// findControllerGroup returns the multicast group in which the controller reports new and
// removed families.
func findControllerGroup(conn *genetlink.Conn) (uint32, error) {
	ctrl, err := conn.GetFamily("nlctrl")
	if err != nil {
		return 0, fmt.Errorf("generic netlink family nlctrl: %w", err)
	}
	for _, g := range ctrl.Groups {
		if g.Name == "notify" {
			return g.ID, nil
		}
	}
	return 0, errors.New("generic netlink family nlctrl: no group \"notify\"")
}

// A Client sends commands, in the network namespace in which it was dialled. It is
// safe for concurrent use. Once the module is unloaded every call fails with
// ErrNotLoaded; dial again after a reload.
type Client struct {
	family netlinkFamily

	mu sync.Mutex
	// sock carries all commands but dumps. It is guarded by mu.
	sock *socket

	// dumpSockets are used only for dumps. A dump runs at its caller's pace, and may take
	// minutes. It must block neither commands nor the other dumps, of which syncd may run three.
	dumpSockets [4]*socket
	// idleDumpSockets holds the sockets of dumps that are not in use.
	idleDumpSockets chan *socket
}

// Dial connects to the module. It fails with ErrNotLoaded if there is none, and with
// ErrVersion for another version.
func Dial() (*Client, error) {
	f, err := resolveFamily()
	if err != nil {
		return nil, err
	}
	c := &Client{family: f}
	if c.sock, err = openSocket(); err != nil {
		return nil, err
	}
	c.idleDumpSockets = make(chan *socket, len(c.dumpSockets))
	for i := range c.dumpSockets {
		if c.dumpSockets[i], err = openSocket(); err != nil {
			return nil, errors.Join(err, c.Close())
		}
		c.idleDumpSockets <- c.dumpSockets[i]
	}
	return c, nil
}

// Close closes the connection.
func (c *Client) Close() error {
	err := c.sock.close()
	for _, s := range c.dumpSockets {
		if s != nil {
			err = errors.Join(err, s.close())
		}
	}
	return err
}

// explainError adds the operation to an error, and explains its errno.
func explainError(what string, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, unix.ENOENT), errors.Is(err, unix.EPROTONOSUPPORT):
		// The family is gone, or the module is being unloaded (__netlink_dump_start).
		err = fmt.Errorf("%w: %w", ErrNotLoaded, err)
	case errors.Is(err, unix.EPERM):
		err = fmt.Errorf("needs CAP_NET_ADMIN: %w", err)
	}
	return fmt.Errorf("IPVS_SYNC %s: %w", what, err)
}

func (c *Client) request(what string, cmd uint8, attrs []byte, fn func(attrs []byte) error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	err := c.sock.send(c.family.id, unix.NLM_F_ACK, cmd, attrs)
	if err == nil {
		err = c.sock.readReplies(fn)
	}
	return explainError(what, err)
}

// Get returns the entry with that key, or false. Use Find for the templates of
// persistence engines, whose key includes the engine's data.
func (c *Client) Get(key conntable.Key) (Record, bool, error) {
	return c.Find(&conntable.Connection{Key: key})
}

// Find returns a connection's entry, or false. It uses conn's Key, and a template's
// PEName and PEData.
func (c *Client) Find(conn *conntable.Connection) (Record, bool, error) {
	if err := checkEncodable(conn); err != nil {
		return Record{}, false, fmt.Errorf("IPVS_SYNC get: %w", err)
	}
	key := conntable.Connection{Key: conn.Key, PEName: conn.PEName, PEData: conn.PEData}
	attrs := appendNested(nil, attrConn, func(b []byte) []byte { return appendKey(b, &key) })
	var d decoder
	found := false
	err := c.request("get", cmdGet, attrs, func(attrs []byte) error {
		_, err := d.decodeEntryMessage(attrs)
		found = err == nil
		d.rec.PEData = append([]byte(nil), d.rec.PEData...)
		return err
	})
	// ENOPROTOOPT means that the persistence engine is not loaded, so none of its templates
	// can exist.
	if errors.Is(err, unix.ESRCH) || errors.Is(err, unix.ENOPROTOOPT) {
		return Record{}, false, nil
	}
	return d.rec, found, err
}

// A Filter chooses entries of a dump. A protocol or port of 0, or an invalid address,
// matches any value. So the zero Filter chooses all entries.
type Filter struct {
	Protocol uint8
	Virtual  netip.AddrPort
	Dest     netip.AddrPort
}

func (f Filter) attrs() []byte {
	if f == (Filter{}) {
		return nil
	}
	return appendNested(nil, attrConn, func(b []byte) []byte {
		if f.Protocol != 0 {
			b = nl.AppendAttr(b, connAttrProtocol, f.Protocol)
		}
		if f.Virtual.Addr().IsValid() {
			b = nl.AppendAttr(b, connAttrVirtualAddr, f.Virtual.Addr().AsSlice()...)
		}
		if f.Virtual.Port() != 0 {
			b = nl.AppendPort(b, connAttrVirtualPort, f.Virtual.Port())
		}
		if f.Dest.Addr().IsValid() {
			b = nl.AppendAttr(b, connAttrDestAddr, f.Dest.Addr().AsSlice()...)
		}
		if f.Dest.Port() != 0 {
			b = nl.AppendPort(b, connAttrDestPort, f.Dest.Port())
		}
		return b
	})
}

// Dump calls fn with each entry of the kernel's table. The record is valid only during
// the call. A dump is no snapshot, but it reports every entry that exists throughout
// at least once. If fn fails, Dump discards the remaining entries and returns that
// error. Four dumps run at a time; a fifth waits.
func (c *Client) Dump(filter Filter, fn func(*Record) error) error {
	s := <-c.idleDumpSockets
	defer func() { c.idleDumpSockets <- s }()
	if err := s.send(c.family.id, unix.NLM_F_DUMP, cmdGet, filter.attrs()); err != nil {
		return explainError("dump", err)
	}
	var d decoder
	err := s.readReplies(func(attrs []byte) error {
		rec, err := d.decodeEntryMessage(attrs)
		if err != nil {
			return err
		}
		return fn(rec)
	})
	return explainError("dump", err)
}

// A Change is an entry to create or update. FlagSync is ignored. The Timeout is at
// least a millisecond.
type Change struct {
	*conntable.Connection
	// Remaining is the time until the entry expires if no packet comes. 0 means Timeout.
	Remaining time.Duration
	// Packets is the packet count to set. With nil a new entry gets 0, and an existing one
	// keeps its count.
	Packets *uint32
	// Expect is the packet count that the kernel's entry must have. With another count the
	// change fails with EBUSY. nil turns the check off.
	Expect *uint32
}

// A Result is the outcome of Create or Delete for one connection.
type Result int32

// Err returns nil, or the kernel's errno. EBUSY means that Expect was not met, or that the
// entry is in use. ENOENT means that it does not exist. ESTALE means that an inactive update
// names another real server. ERANGE is an invalid state or timeout, and ENOPROTOOPT an unknown
// persistence engine. EPROTONOSUPPORT, EAFNOSUPPORT, EINVAL and ENOMEM are also possible.
func (r Result) Err() error {
	if r >= 0 {
		return nil
	}
	return unix.Errno(-r)
}

// Created reports whether the entry did not exist before.
func (r Result) Created() bool { return r >= 0 && r&resultCreated != 0 }

// Bound reports whether the entry is bound to a real server, and counted there. An
// unbound entry still forwards, except by tunnel.
func (r Result) Bound() bool { return r >= 0 && r&resultBound != 0 }

// Create creates or updates entries, and appends each result to dst. An entry is bound
// to its real server if the service exists. After an error the results show how many
// changes were processed.
func (c *Client) Create(dst []Result, changes []Change) ([]Result, error) {
	return sendChanges(c, "create", cmdCreate, dst, changes, func(b []byte, ch *Change) []byte {
		b = appendState(appendDest(appendKey(b, ch.Connection), ch.Dest), ch)
		return appendExpectedPackets(b, ch)
	})
}

// Delete deletes entries synchronously, and appends each result to dst. It uses a
// Change's Key, Expect, and a template's PEData. A valid Dest restricts it to an entry
// with that real server. An entry that controls others, or is handling a packet, is
// refused with EBUSY.
func (c *Client) Delete(dst []Result, changes []Change) ([]Result, error) {
	return sendChanges(c, "delete", cmdDelete, dst, changes, func(b []byte, ch *Change) []byte {
		b = appendKey(b, ch.Connection)
		if ch.Dest.IsValid() {
			b = appendDest(b, ch.Dest)
		}
		return appendExpectedPackets(b, ch)
	})
}

// sendChanges sends changes in batches, and collects the results.
func sendChanges(c *Client, what string, cmd uint8, dst []Result, changes []Change, put func([]byte, *Change) []byte) ([]Result, error) {
	var attrs []byte
	for len(changes) > 0 {
		n := min(len(changes), MaxConns)
		attrs = attrs[:0]
		for i := range changes[:n] {
			if err := checkEncodable(changes[i].Connection); err != nil {
				return dst, fmt.Errorf("IPVS_SYNC %s: %w", what, err)
			}
			attrs = appendNested(attrs, attrConn, func(b []byte) []byte { return put(b, &changes[i]) })
		}
		got := 0
		err := c.request(what, cmd, attrs, func(attrs []byte) (err error) {
			dst, got, err = appendResults(dst, attrs)
			return err
		})
		if err == nil && got != n {
			err = fmt.Errorf("IPVS_SYNC %s: %d results for %d connections: %w", what, got, n, ErrMalformed)
		}
		if err != nil {
			return dst, err
		}
		changes = changes[n:]
	}
	return dst, nil
}

func appendResults(dst []Result, attrs []byte) ([]Result, int, error) {
	n := 0
	for len(attrs) > 0 {
		kind, v, rest, ok := nl.CutAttr(attrs)
		if !ok {
			return dst, n, malformedError("attribute list", len(attrs))
		}
		attrs = rest
		if kind != attrResults {
			continue
		}
		if len(v)%4 != 0 {
			return dst, n, malformedError("results", len(v))
		}
		for ; len(v) > 0; v = v[4:] {
			dst = append(dst, Result(nativeEndian.Uint32(v)))
			n++
		}
	}
	return dst, n, nil
}

// Stats are the module's counters for this network namespace.
type Stats struct {
	// These count the reported events of each Kind.
	New, State, Update, Adopted, Expired uint64

	// Coalesced counts the events that were merged with the previous one.
	Coalesced uint64
	// Batches counts the messages sent.
	Batches uint64
	// Overruns counts the messages for which some listener's queue was full.
	Overruns uint64
	// Dropped counts the events lost for lack of memory.
	Dropped uint64

	// These count the connections of Create and Delete, by result.
	Created, Updated, Deleted, Refused uint64

	// Connections is the number of entries in the table.
	Connections uint64
	// TableSize is the number of hash buckets, which all namespaces share.
	TableSize uint64
}

// Stats asks for the module's counters.
func (c *Client) Stats() (Stats, error) {
	var st Stats
	err := c.request("stats", cmdStats, nil, st.decode)
	return st, err
}

func (s *Stats) decode(attrs []byte) error {
	// The fields are in the order of their attribute numbers, from 2 on.
	fields := [...]*uint64{
		&s.New, &s.State, &s.Update, &s.Adopted, &s.Expired,
		&s.Coalesced, &s.Batches, &s.Overruns, &s.Dropped,
		&s.Created, &s.Updated, &s.Deleted, &s.Refused,
		&s.Connections, &s.TableSize,
	}
	for len(attrs) > 0 {
		kind, v, rest, ok := nl.CutAttr(attrs)
		if !ok {
			return malformedError("attribute list", len(attrs))
		}
		attrs = rest
		if kind != attrStats {
			continue
		}
		for len(v) > 0 {
			kind, value, more, ok := nl.CutAttr(v)
			if !ok {
				return malformedError("attribute list", len(v))
			}
			v = more
			if kind < 2 || int(kind) >= 2+len(fields) {
				continue
			}
			if len(value) != 8 {
				return malformedError("counter", len(value))
			}
			*fields[kind-2] = nativeEndian.Uint64(value)
		}
	}
	return nil
}
