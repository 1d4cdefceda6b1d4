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
	"saru/internal/nl"
)

// ErrNotLoaded is wrapped by errors that mean that the module is not loaded.
var ErrNotLoaded = errors.New("kernel module ip_vs_user_sync is not loaded")

// ErrVersion is wrapped by the error for a module of another version.
var ErrVersion = errors.New("kernel module ip_vs_user_sync has another version of its protocol")

// family describes the module's generic netlink family.
type family struct {
	id            uint16
	events        uint32 // multicast group
	notifications uint32 // multicast group of the controller
}

// resolve asks for the family, which makes the kernel load the module where it
// is installed.
func resolve() (family, error) {
	conn, err := genetlink.Dial(nil)
	if err != nil {
		return family{}, fmt.Errorf("open generic netlink: %w", err)
	}
	defer conn.Close()
	ours, err := conn.GetFamily(Family)
	if errors.Is(err, fs.ErrNotExist) {
		return family{}, fmt.Errorf("generic netlink family %s: %w; on Linux 6.1 to 6.12, load it with \"modprobe ip_vs_user_sync\"", Family, ErrNotLoaded)
	}
	if err != nil {
		return family{}, fmt.Errorf("generic netlink family %s: %w", Family, err)
	}
	if ours.Version != Version {
		return family{}, fmt.Errorf("generic netlink family %s: %w: %d, this program speaks %d; install the module that belongs to this program",
			Family, ErrVersion, ours.Version, Version)
	}
	f := family{id: ours.ID}
	if f.notifications, err = controllersGroup(conn); err != nil {
		return family{}, err
	}
	for _, g := range ours.Groups {
		if g.Name == groupEvents {
			f.events = g.ID
		}
	}
	if f.events == 0 {
		return family{}, fmt.Errorf("generic netlink family %s: no group %q: %w", Family, groupEvents, ErrVersion)
	}
	return f, nil
}

// present returns ErrNotLoaded if the family has gone. It asks by the number, which
// does not make the kernel load the module.
func (f family) present() error {
	s, err := openSocket()
	if err != nil {
		return err
	}
	defer s.close()
	err = s.send(ctrlID, unix.NLM_F_ACK, ctrlGetFamily, nl.AppendUint16(nil, ctrlAttrFamilyID, f.id))
	if err == nil {
		err = s.answers(func([]byte) error { return nil })
	}
	return named("look up", err)
}

// controllersGroup returns the multicast group in which the controller reports new and
// removed families.
func controllersGroup(conn *genetlink.Conn) (uint32, error) {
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
	family family

	mu   sync.Mutex
	sock *socket // under mu

	// A dump runs at its caller's pace, and may take minutes. It must block neither
	// commands nor a second dump.
	dumps [2]*socket
	idle  chan *socket // of dumps
}

// Dial connects to the module. It fails with ErrNotLoaded if there is none, and with
// ErrVersion for another version.
func Dial() (*Client, error) {
	f, err := resolve()
	if err != nil {
		return nil, err
	}
	c := &Client{family: f}
	if c.sock, err = openSocket(); err != nil {
		return nil, err
	}
	c.idle = make(chan *socket, len(c.dumps))
	for i := range c.dumps {
		if c.dumps[i], err = openSocket(); err != nil {
			return nil, errors.Join(err, c.Close())
		}
		c.idle <- c.dumps[i]
	}
	return c, nil
}

// Close closes the connection.
func (c *Client) Close() error {
	err := c.sock.close()
	for _, s := range c.dumps {
		if s != nil {
			err = errors.Join(err, s.close())
		}
	}
	return err
}

// named adds the operation to an error, and explains its errno.
func named(what string, err error) error {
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
		err = c.sock.answers(fn)
	}
	return named(what, err)
}

// Get returns the entry with that key, or false. Use Find for the templates of
// persistence engines, whose key includes the engine's data.
func (c *Client) Get(key conntable.Key) (Record, bool, error) {
	return c.Find(&conntable.Connection{Key: key})
}

// Find returns a connection's entry, or false. It uses conn's Key, and a template's
// PEName and PEData.
func (c *Client) Find(conn *conntable.Connection) (Record, bool, error) {
	if err := check(conn); err != nil {
		return Record{}, false, fmt.Errorf("IPVS_SYNC get: %w", err)
	}
	key := conntable.Connection{Key: conn.Key, PEName: conn.PEName, PEData: conn.PEData}
	attrs := nested(nil, attrConn, func(b []byte) []byte { return appendKey(b, &key) })
	var d decoder
	found := false
	err := c.request("get", cmdGet, attrs, func(attrs []byte) error {
		_, err := d.conn(attrs)
		found = err == nil
		d.rec.PEData = append([]byte(nil), d.rec.PEData...)
		return err
	})
	// Without its persistence engine there is no such template either.
	if errors.Is(err, unix.ESRCH) || errors.Is(err, unix.ENOPROTOOPT) {
		return Record{}, false, nil
	}
	return d.rec, found, err
}

// A Filter chooses entries of a dump; the zero value chooses all.
type Filter struct {
	Protocol uint8          // 0: any
	Virtual  netip.AddrPort // address invalid or port 0: any
	Dest     netip.AddrPort // address invalid or port 0: any
}

func (f Filter) attrs() []byte {
	if f == (Filter{}) {
		return nil
	}
	return nested(nil, attrConn, func(b []byte) []byte {
		if f.Protocol != 0 {
			b = nl.AppendAttr(b, connProtocol, f.Protocol)
		}
		if f.Virtual.Addr().IsValid() {
			b = nl.AppendAttr(b, connVAddr, f.Virtual.Addr().AsSlice()...)
		}
		if f.Virtual.Port() != 0 {
			b = nl.AppendPort(b, connVPort, f.Virtual.Port())
		}
		if f.Dest.Addr().IsValid() {
			b = nl.AppendAttr(b, connDAddr, f.Dest.Addr().AsSlice()...)
		}
		if f.Dest.Port() != 0 {
			b = nl.AppendPort(b, connDPort, f.Dest.Port())
		}
		return b
	})
}

// Dump calls fn with each entry of the kernel's table. The record is valid only during
// the call. A dump is no snapshot, but it reports every entry that exists throughout
// at least once. If fn fails, Dump discards the remaining entries and returns that
// error. Two dumps run at a time; a third waits.
func (c *Client) Dump(filter Filter, fn func(*Record) error) error {
	s := <-c.idle
	defer func() { c.idle <- s }()
	if err := s.send(c.family.id, unix.NLM_F_DUMP, cmdGet, filter.attrs()); err != nil {
		return named("dump", err)
	}
	var d decoder
	err := s.answers(func(attrs []byte) error {
		rec, err := d.conn(attrs)
		if err != nil {
			return err
		}
		return fn(rec)
	})
	return named("dump", err)
}

// A Change is an entry to create or update. FlagSync is ignored. The Timeout is at
// least a millisecond.
type Change struct {
	*conntable.Connection
	Remaining time.Duration // until it expires if nothing comes; 0: Timeout
	Packets   *uint32       // the packet count to set; nil: 0 for a new entry, else as it is
	Expect    *uint32       // refuse with EBUSY if the entry has another packet count; nil: do not look
}

// A Result is the outcome of Create or Delete for one connection.
type Result int32

// Err is nil, or the kernel's errno. EBUSY: Expect was not met, or the entry is in
// use. ENOENT: it does not exist. ESTALE: an inactive update names another real
// server. ERANGE: invalid state or timeout. ENOPROTOOPT: no such persistence engine.
// Also EPROTONOSUPPORT, EAFNOSUPPORT, EINVAL and ENOMEM.
func (r Result) Err() error {
	if r >= 0 {
		return nil
	}
	return unix.Errno(-r)
}

// Created says that there was no such entry before.
func (r Result) Created() bool { return r >= 0 && r&resultCreated != 0 }

// Bound reports whether the entry is bound to a real server, and counted there. An
// unbound entry still forwards, except by tunnel.
func (r Result) Bound() bool { return r >= 0 && r&resultBound != 0 }

// Create creates or updates entries, and appends each result to dst. An entry is bound
// to its real server if the service exists. After an error the results show how many
// changes were processed.
func (c *Client) Create(dst []Result, changes []Change) ([]Result, error) {
	return each(c, "create", cmdCreate, dst, changes, func(b []byte, ch *Change) []byte {
		b = appendState(appendDest(appendKey(b, ch.Connection), ch.Dest), ch)
		return appendExpect(b, ch)
	})
}

// Delete deletes entries synchronously, and appends each result to dst. It uses a
// Change's Key, Expect, and a template's PEData. A valid Dest restricts it to an entry
// with that real server. An entry that controls others, or is handling a packet, is
// refused with EBUSY.
func (c *Client) Delete(dst []Result, changes []Change) ([]Result, error) {
	return each(c, "delete", cmdDelete, dst, changes, func(b []byte, ch *Change) []byte {
		b = appendKey(b, ch.Connection)
		if ch.Dest.IsValid() {
			b = appendDest(b, ch.Dest)
		}
		return appendExpect(b, ch)
	})
}

func appendExpect(b []byte, ch *Change) []byte {
	if ch.Expect == nil {
		return b
	}
	return nl.AppendUint32(b, connExpectPkts, *ch.Expect)
}

// each sends changes in batches, and collects the results.
func each(c *Client, what string, cmd uint8, dst []Result, changes []Change, put func([]byte, *Change) []byte) ([]Result, error) {
	var attrs []byte
	for len(changes) > 0 {
		n := min(len(changes), MaxConns)
		attrs = attrs[:0]
		for i := range changes[:n] {
			if err := check(changes[i].Connection); err != nil {
				return dst, fmt.Errorf("IPVS_SYNC %s: %w", what, err)
			}
			attrs = nested(attrs, attrConn, func(b []byte) []byte { return put(b, &changes[i]) })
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

// check refuses changes that cannot be encoded.
func check(c *conntable.Connection) error {
	switch {
	case !c.Client.Addr().IsValid() || !c.Virtual.Addr().IsValid():
		return fmt.Errorf("connection %v to %v: no address", c.Client, c.Virtual)
	case len(c.PEName) > maxPEName || len(c.PEData) > maxPEData:
		return fmt.Errorf("connection %v to %v: persistence data too long", c.Client, c.Virtual)
	}
	return nil
}

func appendResults(dst []Result, attrs []byte) ([]Result, int, error) {
	n := 0
	for len(attrs) > 0 {
		kind, v, rest, ok := nl.CutAttr(attrs)
		if !ok {
			return dst, n, malformed("attribute list", len(attrs))
		}
		attrs = rest
		if kind != attrResults {
			continue
		}
		if len(v)%4 != 0 {
			return dst, n, malformed("results", len(v))
		}
		for ; len(v) > 0; v = v[4:] {
			dst = append(dst, Result(native.Uint32(v)))
			n++
		}
	}
	return dst, n, nil
}

// Stats are the module's counters for this network namespace.
type Stats struct {
	New, State, Update, Adopted, Expired uint64 // events reported

	Coalesced uint64 // events merged with the previous one
	Batches   uint64 // messages sent
	Overruns  uint64 // messages for which some listener's queue was full
	Dropped   uint64 // events lost for lack of memory

	Created, Updated, Deleted, Refused uint64 // connections of commands

	Connections uint64 // entries that exist
	TableSize   uint64 // hash buckets, of all namespaces
}

// Stats asks for the module's counters.
func (c *Client) Stats() (Stats, error) {
	var st Stats
	err := c.request("stats", cmdStats, nil, st.decode)
	return st, err
}

func (s *Stats) decode(attrs []byte) error {
	// By attribute number, from 2 on.
	fields := [...]*uint64{
		&s.New, &s.State, &s.Update, &s.Adopted, &s.Expired,
		&s.Coalesced, &s.Batches, &s.Overruns, &s.Dropped,
		&s.Created, &s.Updated, &s.Deleted, &s.Refused,
		&s.Connections, &s.TableSize,
	}
	for len(attrs) > 0 {
		kind, v, rest, ok := nl.CutAttr(attrs)
		if !ok {
			return malformed("attribute list", len(attrs))
		}
		attrs = rest
		if kind != attrStats {
			continue
		}
		for len(v) > 0 {
			kind, value, more, ok := nl.CutAttr(v)
			if !ok {
				return malformed("attribute list", len(v))
			}
			v = more
			if kind < 2 || int(kind) >= 2+len(fields) {
				continue
			}
			if len(value) != 8 {
				return malformed("counter", len(value))
			}
			*fields[kind-2] = native.Uint64(value)
		}
	}
	return nil
}
