package ipvs

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/nl"
)

// An Op is what a Change does: it adds, sets or deletes a virtual service or a real server.
type Op uint8

// The kinds of changes (IPVS_CMD_*). SetService and SetDest replace all settings, and keep the
// connections and counters.
const (
	AddService Op = 1
	SetService Op = 2
	// DeleteService also deletes the service's real servers.
	DeleteService Op = 3
	AddDest       Op = 5
	SetDest       Op = 6
	DeleteDest    Op = 7
)

// OnDest reports whether op changes a real server.
func (op Op) OnDest() bool { return op >= AddDest }

// A Change adds, changes or deletes a virtual service or one of its real servers.
type Change struct {
	Op Op
	// Service needs only its address or mark, except for AddService and SetService.
	Service Service
	// Dest is used only by the operations on real servers. Its connection counts are ignored.
	Dest Dest
}

// opDescriptions has the name of each Op, and the meanings of its errors
// (ip_vs_genl_set_cmd in net/netfilter/ipvs/ip_vs_ctl.c).
var opDescriptions = map[Op]struct {
	name  string
	means map[unix.Errno]string
}{
	AddService:    {"add virtual service", serviceErrnoMeanings},
	SetService:    {"change virtual service", serviceErrnoMeanings},
	DeleteService: {"delete virtual service", serviceErrnoMeanings},
	AddDest:       {"add real server", destErrnoMeanings},
	SetDest:       {"change real server", destErrnoMeanings},
	DeleteDest:    {"delete real server", destErrnoMeanings},
}

var (
	serviceErrnoMeanings = map[unix.Errno]string{
		unix.EEXIST: "it exists already",
		unix.ESRCH:  "no such service",
		unix.ENOENT: "the kernel lacks the module of its scheduler or persistence engine",
	}
	destErrnoMeanings = map[unix.Errno]string{
		unix.EEXIST: "it exists already",
		unix.ESRCH:  "no such service",
		unix.ENOENT: "no such real server",
		unix.ERANGE: "the weight is too large, or the lower threshold is above the upper",
		unix.EINVAL: "not a unicast address, GUE without a port, or another address family while a sync thread runs",
	}
)

// maxChangesPerWrite is small enough that the socket's buffer holds an error for each change.
const maxChangesPerWrite = 64

// Apply makes the changes in their order. IPVS has no transactions: a change that the
// kernel refuses does not stop the others. refused has such errors by the index of
// their change. After err it is unknown which changes were made.
func (c *Client) Apply(changes []Change) (refused map[int]error, err error) {
	if i := slices.IndexFunc(changes, func(c Change) bool { return opDescriptions[c.Op].name == "" }); i >= 0 {
		return nil, fmt.Errorf("change IPVS: unknown operation %d", changes[i].Op)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	socket, err := c.conn.SyscallConn()
	if err != nil {
		return nil, fmt.Errorf("change IPVS: %w", err)
	}
	refused = map[int]error{}
	// typicalSize is the size of a usual message, in bytes.
	const typicalSize = 160
	batch := make([]byte, 0, typicalSize*min(len(changes), maxChangesPerWrite))
	controlErr := socket.Control(func(fd uintptr) {
		for first := 0; first < len(changes) && err == nil; first += maxChangesPerWrite {
			batch = batch[:0]
			for i := first; i < min(first+maxChangesPerWrite, len(changes)); i++ {
				batch = changes[i].append(batch, c.familyID, uint32(i))
			}
			if _, err = unix.Write(int(fd), batch); err == nil {
				err = readRefusals(int(fd), changes, refused)
			}
		}
	})
	return refused, explainError("change IPVS", errors.Join(controlErr, err), nil)
}

// readRefusals reads the kernel's error replies to changes, and stores them in refused by the
// change's index. It never waits: the kernel handles requests inside the system call that
// sends them, and without NLM_F_ACK it answers only errors (netlink_rcv_skb in
// net/netlink/af_netlink.c).
func readRefusals(fd int, changes []Change, refused map[int]error) error {
	buf := make([]byte, 1024)
	for {
		n, _, err := unix.Recvfrom(fd, buf, unix.MSG_DONTWAIT)
		if errors.Is(err, unix.EAGAIN) {
			return nil
		}
		if err != nil {
			return err
		}
		answers, err := syscall.ParseNetlinkMessage(buf[:n])
		if err != nil {
			return err
		}
		for _, a := range answers {
			if a.Header.Type == unix.NLMSG_ERROR && len(a.Data) >= 4 && a.Header.Seq < uint32(len(changes)) {
				i := int(a.Header.Seq)
				refused[i] = changes[i].explainErrno(unix.Errno(-int32(binary.NativeEndian.Uint32(a.Data))))
			}
		}
	}
}

func (c *Change) explainErrno(errno unix.Errno) error {
	what := opDescriptions[c.Op].name
	if c.Op.OnDest() {
		what += " " + c.Dest.Addr.String()
	}
	return explainError(what, errno, opDescriptions[c.Op].means)
}

// append appends c as a message: struct nlmsghdr, struct genlmsghdr, attributes.
func (c *Change) append(b []byte, family uint16, seq uint32) []byte {
	b, start := nl.BeginMessage(b, nl.Header{Type: family, Flags: unix.NLM_F_REQUEST, Seq: seq})
	b = append(b, byte(c.Op), familyVersion, 0, 0)
	b = c.Service.append(b, c.Op == AddService || c.Op == SetService)
	if c.Op.OnDest() {
		b = c.Dest.append(b)
	}
	return nl.EndMessage(b, start)
}

func (s *Service) append(b []byte, withSettings bool) []byte {
	b, start := nl.BeginNested(b, attrService)
	b = nl.AppendUint16(b, svcAttrFamily, s.Family)
	if s.FWMark != 0 {
		b = nl.AppendUint32(b, svcAttrFWMark, s.FWMark)
	} else {
		b = nl.AppendUint16(b, svcAttrProtocol, uint16(s.Protocol))
		b = appendInetAddr(b, svcAttrAddr, s.Addr.Addr())
		b = nl.AppendPort(b, svcAttrPort, s.Addr.Port())
	}
	if withSettings {
		b = nl.AppendString(b, svcAttrScheduler, s.Scheduler)
		// The kernel sets ServiceHashed itself. The second number is the mask of the flags to
		// change (struct ip_vs_flags).
		b = nl.AppendUint32(b, svcAttrFlags, s.Flags&^ServiceHashed, math.MaxUint32)
		b = nl.AppendUint32(b, svcAttrTimeout, s.Timeout)
		b = nl.AppendUint32(b, svcAttrNetmask, s.Netmask)
		if s.PEName != "" {
			b = nl.AppendString(b, svcAttrPEName, s.PEName)
		}
	}
	return nl.EndAttr(b, start)
}

func (d *Dest) append(b []byte) []byte {
	family := uint16(unix.AF_INET)
	if d.Addr.Addr().Is6() {
		family = unix.AF_INET6
	}
	b, start := nl.BeginNested(b, attrDest)
	b = nl.AppendUint16(b, destAttrFamily, family)
	b = appendInetAddr(b, destAttrAddr, d.Addr.Addr())
	b = nl.AppendPort(b, destAttrPort, d.Addr.Port())
	b = nl.AppendUint32(b, destAttrForwardMethod, d.Forward)
	b = nl.AppendUint32(b, destAttrWeight, d.Weight)
	b = nl.AppendUint32(b, destAttrUpperThreshold, d.Upper)
	b = nl.AppendUint32(b, destAttrLowerThreshold, d.Lower)
	if d.Tunnel != (Tunnel{}) {
		b = nl.AppendAttr(b, destAttrTunnelType, d.Tunnel.Type)
		b = nl.AppendPort(b, destAttrTunnelPort, d.Tunnel.Port)
		b = nl.AppendUint16(b, destAttrTunnelFlags, d.Tunnel.Flags)
	}
	return nl.EndAttr(b, start)
}

// appendInetAddr appends an attribute that holds a union nf_inet_addr.
func appendInetAddr(b []byte, typ uint16, a netip.Addr) []byte {
	var union [16]byte
	copy(union[:], a.AsSlice())
	return nl.AppendAttr(b, typ, union[:]...)
}
