package ipvs

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"sync"
	"time"

	"github.com/mdlayher/genetlink"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/nl"
)

// A Client talks to the kernel's IPVS over generic netlink, in the network
// namespace in which it was dialled. It is safe for concurrent use.
type Client struct {
	mu     sync.Mutex // held from a request to its answer
	conn   *genetlink.Conn
	family uint16
}

// Dial connects to the kernel. If the kernel has IPVS as a module, Dial loads it,
// if it can. The error is ErrNotSupported if the kernel has no IPVS.
func Dial() (*Client, error) {
	client, err := dialFamily()
	if !errors.Is(err, ErrNotSupported) {
		return client, err
	}
	// Linux 6.1 loads the module when it is asked for the family, but 5.10 does not.
	if err := modprobe(); err != nil {
		return nil, fmt.Errorf("generic netlink family %q: %w (%w)", familyName, ErrNotSupported, err)
	}
	return dialFamily()
}

func dialFamily() (*Client, error) {
	conn, err := genetlink.Dial(nil)
	if err != nil {
		return nil, fmt.Errorf("open generic netlink: %w", err)
	}
	c, err := NewClient(conn)
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return c, nil
}

// NewClient is Dial over a connection that the caller made; the Client owns
// it only if there is no error.
func NewClient(conn *genetlink.Conn) (*Client, error) {
	f, err := conn.GetFamily(familyName)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("generic netlink family %q: %w", familyName, ErrNotSupported)
	}
	if err != nil {
		return nil, fmt.Errorf("generic netlink family %q: %w", familyName, err)
	}
	return &Client{conn: conn, family: f.ID}, nil
}

// Close closes the connection.
func (c *Client) Close() error { return c.conn.Close() }

// Info holds the kernel's IPVS version and table size.
type Info struct {
	Major, Minor, Patch uint8
	TableSize           uint32 // buckets of the connection hash table
}

// Info asks for the kernel's IPVS version and table size.
func (c *Client) Info() (Info, error) {
	msgs, err := c.execute(cmdGetInfo, 0, nil)
	if err != nil {
		return Info{}, named("IPVS info", err, nil)
	}
	if len(msgs) != 1 {
		return Info{}, fmt.Errorf("IPVS info: %d answers", len(msgs))
	}
	var info Info
	ad, err := netlink.NewAttributeDecoder(msgs[0].Data)
	if err != nil {
		return Info{}, fmt.Errorf("IPVS info: %w", err)
	}
	for ad.Next() {
		switch ad.Type() {
		case infoVersion:
			v := ad.Uint32()
			info.Major, info.Minor, info.Patch = uint8(v>>16), uint8(v>>8), uint8(v)
		case infoTableSize:
			info.TableSize = ad.Uint32()
		}
	}
	return info, ad.Err()
}

// Flags of a service (IP_VS_SVC_F_*).
const (
	ServicePersistent = 0x0001
	ServiceHashed     = 0x0002
	ServiceOnePacket  = 0x0004
	ServiceSched1     = 0x0008 // sh-fallback, mh-fallback
	ServiceSched2     = 0x0010 // sh-port, mh-port
	ServiceSched3     = 0x0020
)

// A Service is a virtual service.
type Service struct {
	Family    uint16         // unix.AF_INET or AF_INET6
	Protocol  uint8          // IANA number; 0 with FWMark
	Addr      netip.AddrPort // invalid with FWMark
	FWMark    uint32         // 0 if the service is an address
	Scheduler string
	Flags     uint32
	Timeout   uint32 // persistence, seconds
	Netmask   uint32 // persistence; IPv4: the mask in network byte order; IPv6: prefix length
	PEName    string
}

// Services lists the virtual services.
func (c *Client) Services() ([]Service, error) {
	msgs, err := c.execute(cmdGetService, netlink.Dump, nil)
	if err != nil {
		return nil, named("list virtual services", err, nil)
	}
	var out []Service
	err = each(msgs, attrService, func(ad *netlink.AttributeDecoder) error {
		var s Service
		var addr []byte
		var port uint16
		for ad.Next() {
			switch ad.Type() {
			case svcAF:
				s.Family = ad.Uint16()
			case svcProtocol:
				s.Protocol = uint8(ad.Uint16())
			case svcAddr:
				addr = ad.Bytes()
			case svcPort:
				port = nl.Value(ad.Bytes()).Port()
			case svcFWMark:
				s.FWMark = ad.Uint32()
			case svcScheduler:
				s.Scheduler = ad.String()
			case svcFlags:
				if b := ad.Bytes(); len(b) >= 4 {
					s.Flags = binary.NativeEndian.Uint32(b)
				}
			case svcTimeout:
				s.Timeout = ad.Uint32()
			case svcNetmask:
				s.Netmask = ad.Uint32()
			case svcPEName:
				s.PEName = ad.String()
			}
		}
		if s.FWMark == 0 {
			a, err := address(s.Family, addr)
			if err != nil {
				return err
			}
			s.Addr = netip.AddrPortFrom(a, port)
		}
		out = append(out, s)
		return ad.Err()
	})
	return out, named("list virtual services", err, nil)
}

// A Dest is a real server of a service.
type Dest struct {
	Addr                        netip.AddrPort
	Forward                     uint32 // conntable.FlagFwd...
	Weight                      uint32
	Upper, Lower                uint32 // connection thresholds
	Active, Inactive, Persisted uint32 // connections
	Tunnel                      Tunnel // matters only if Forward is tunneling
}

// A Tunnel is an encapsulation. The zero value is IP in IP.
type Tunnel struct {
	Type  uint8
	Port  uint16 // of GUE
	Flags uint16
}

// Types and flags of a Tunnel (IP_VS_CONN_F_TUNNEL_TYPE_*, IP_VS_TUNNEL_ENCAP_FLAG_*).
const (
	TunnelIPIP = 0
	TunnelGUE  = 1
	TunnelGRE  = 2

	TunnelChecksum       = 0x0001
	TunnelRemoteChecksum = 0x0002
)

// Dests lists the real servers of s; none if there is no such service.
func (c *Client) Dests(s Service) ([]Dest, error) {
	what := fmt.Sprintf("list real servers of %v", s.Addr)
	msgs, err := c.execute(cmdGetDest, netlink.Dump, s.append(nil, false))
	if err != nil {
		return nil, named(what, err, nil)
	}
	var out []Dest
	for _, m := range msgs {
		d, err := decodeDest(m.Data, s.Family)
		if err != nil {
			return nil, named(what, err, nil)
		}
		if d.Addr.IsValid() {
			out = append(out, d)
		}
	}
	return out, nil
}

// decodeDest returns the zero Dest for a message without one. It does not allocate:
// all three daemons read the real servers again and again.
func decodeDest(message []byte, family uint16) (Dest, error) {
	var outer [attrDest + 1]nl.Value
	var a [destTunFlags + 1]nl.Value
	if !nl.IndexAttrs(message, outer[:]) || !nl.IndexAttrs(outer[attrDest], a[:]) {
		return Dest{}, errors.New("malformed attributes")
	}
	if outer[attrDest] == nil {
		return Dest{}, nil
	}
	addr, err := address(cmp.Or(a[destAF].Uint16(), family), a[destAddr])
	return Dest{
		Addr:    netip.AddrPortFrom(addr, a[destPort].Port()),
		Forward: a[destFwd].Uint32(), Weight: a[destWeight].Uint32(),
		Upper: a[destUThresh].Uint32(), Lower: a[destLThresh].Uint32(),
		Active: a[destActive].Uint32(), Inactive: a[destInactive].Uint32(), Persisted: a[destPersist].Uint32(),
		Tunnel: Tunnel{Type: a[destTunType].Uint8(), Port: a[destTunPort].Port(), Flags: a[destTunFlags].Uint16()},
	}, err
}

// A Role is which of the two sync threads a Daemon is.
type Role uint32

// The sync threads (IP_VS_STATE_*).
const (
	Master Role = 1 // sends
	Backup Role = 2 // receives
)

func (r Role) String() string {
	switch r {
	case Master:
		return "master"
	case Backup:
		return "backup"
	}
	return fmt.Sprintf("role %d", uint32(r))
}

// A Daemon is one of the kernel's sync threads.
type Daemon struct {
	Role      Role
	Interface string
	SyncID    uint8      // Backup: accepts only this one, 0 accepts all
	MaxLen    uint16     // bytes of UDP payload; 0 lets the kernel choose
	Group     netip.Addr // multicast; invalid means 224.0.0.81
	Port      uint16     // 0 means 8848
	TTL       uint8      // 0 means 1
}

// Daemons lists the sync threads that run in this network namespace.
func (c *Client) Daemons() ([]Daemon, error) {
	msgs, err := c.execute(cmdGetDaemon, netlink.Dump, nil)
	if err != nil {
		return nil, named("list sync threads", err, nil)
	}
	var out []Daemon
	err = each(msgs, attrDaemon, func(ad *netlink.AttributeDecoder) error {
		var d Daemon
		for ad.Next() {
			switch ad.Type() {
			case daemonState:
				d.Role = Role(ad.Uint32())
			case daemonIface:
				d.Interface = ad.String()
			case daemonSyncID:
				d.SyncID = uint8(ad.Uint32())
			case daemonMaxLen:
				d.MaxLen = ad.Uint16()
			case daemonGroup, daemonGroup6:
				d.Group, _ = netip.AddrFromSlice(ad.Bytes())
			case daemonPort:
				d.Port = ad.Uint16()
			case daemonTTL:
				d.TTL = ad.Uint8()
			}
		}
		out = append(out, d)
		return ad.Err()
	})
	return out, named("list sync threads", err, nil)
}

// StartDaemon starts a sync thread. The error is unix.EEXIST if one of that
// role runs, ENODEV if there is no such interface.
func (c *Client) StartDaemon(d Daemon) error {
	ae := netlink.NewAttributeEncoder()
	ae.Nested(attrDaemon, func(ae *netlink.AttributeEncoder) error {
		ae.Uint32(daemonState, uint32(d.Role))
		ae.String(daemonIface, d.Interface)
		ae.Uint32(daemonSyncID, uint32(d.SyncID))
		if d.MaxLen != 0 {
			ae.Uint16(daemonMaxLen, d.MaxLen)
		}
		switch {
		case d.Group.Is4():
			ae.Bytes(daemonGroup, d.Group.AsSlice())
		case d.Group.Is6():
			ae.Bytes(daemonGroup6, d.Group.AsSlice())
		}
		if d.Port != 0 {
			ae.Uint16(daemonPort, d.Port)
		}
		if d.TTL != 0 {
			ae.Uint8(daemonTTL, d.TTL)
		}
		return nil
	})
	_, err := c.encode(cmdNewDaemon, netlink.Acknowledge, ae)
	return named(fmt.Sprintf("start the %s sync thread on %q", d.Role, d.Interface), err, map[unix.Errno]string{
		unix.EEXIST: "one runs already",
		unix.ENODEV: "no such interface",
		unix.EINVAL: "the kernel refuses the settings, or a service has real servers of both address families",
	})
}

// stopAnswer is how long StopDaemon waits for the answer. The kernel gives it
// before it returns from the request, if at all.
const stopAnswer = 3 * time.Second

// StopDaemon stops the sync thread of that role. Records that a master has
// not sent are lost. The error is unix.ESRCH if none runs.
//
// The kernel does not answer if the thread had not begun to run: kthread_stop
// returns EINTR then, for which netlink_rcv_skb (net/netlink/af_netlink.c)
// sends no acknowledgement. The thread is gone all the same.
func (c *Client) StopDaemon(r Role) error {
	ae := netlink.NewAttributeEncoder()
	ae.Nested(attrDaemon, func(ae *netlink.AttributeEncoder) error {
		ae.Uint32(daemonState, uint32(r))
		return nil
	})
	data, err := ae.Encode()
	if err != nil {
		return err
	}
	err = c.requestStop(data)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return c.stopped(r, err)
	}
	return named(fmt.Sprintf("stop the %s sync thread", r), err, map[unix.Errno]string{unix.ESRCH: "none runs"})
}

// requestStop is execute for the one request that may get no answer.
func (c *Client) requestStop(data []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	request, err := c.conn.Send(message(cmdDelDaemon, data), c.family, netlink.Request|netlink.Acknowledge)
	if err != nil {
		return err
	}
	// Start the deadline only now: the request blocks until the thread has stopped,
	// and its answer is ready by then. An unread answer would be mistaken for that of
	// the next request.
	c.conn.SetReadDeadline(time.Now().Add(stopAnswer)) // fails only for non-sockets
	defer c.conn.SetReadDeadline(time.Time{})
	_, answer, err := c.conn.Receive()
	if err != nil {
		return err
	}
	return netlink.Validate(request, answer)
}

// stopped returns err if there is still a sync thread of that role.
func (c *Client) stopped(r Role, err error) error {
	daemons, e := c.Daemons()
	if e != nil {
		return errors.Join(err, e)
	}
	for _, d := range daemons {
		if d.Role == r {
			return fmt.Errorf("stop the %s sync thread: %w", r, err)
		}
	}
	return nil
}

func (c *Client) encode(cmd uint8, flags netlink.HeaderFlags, ae *netlink.AttributeEncoder) ([]genetlink.Message, error) {
	data, err := ae.Encode()
	if err != nil {
		return nil, err
	}
	return c.execute(cmd, flags, data)
}

func (c *Client) execute(cmd uint8, flags netlink.HeaderFlags, data []byte) ([]genetlink.Message, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.conn.Execute(message(cmd, data), c.family, netlink.Request|flags)
}

func message(cmd uint8, data []byte) genetlink.Message {
	return genetlink.Message{Header: genetlink.Header{Command: cmd, Version: familyVersion}, Data: data}
}

// each calls fn with the nested attribute kind of each message.
func each(msgs []genetlink.Message, kind uint16, fn func(*netlink.AttributeDecoder) error) error {
	for _, m := range msgs {
		ad, err := netlink.NewAttributeDecoder(m.Data)
		if err != nil {
			return err
		}
		for ad.Next() {
			if ad.Type() == kind {
				ad.Nested(fn)
			}
		}
		if err := ad.Err(); err != nil {
			return err
		}
	}
	return nil
}

func address(family uint16, b []byte) (netip.Addr, error) {
	n := 4
	if family == unix.AF_INET6 {
		n = 16
	}
	if len(b) < n {
		return netip.Addr{}, fmt.Errorf("address of %d bytes for family %d", len(b), family)
	}
	a, _ := netip.AddrFromSlice(b[:n])
	return a, nil
}
