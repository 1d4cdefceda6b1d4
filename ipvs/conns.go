package ipvs

import (
	"bufio"
	"encoding/hex"
	"fmt"
	"io"
	"math/rand/v2"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"saru/conntable"
	"saru/syncproto/kernelsync"
)

// procConnTablePath lists the entries of the calling thread's network namespace, each with its
// origin.
const procConnTablePath = "/proc/thread-self/net/ip_vs_conn_sync"

// An Entry is a line of the kernel's connection table. Its Connection has Key, Dest
// and State. /proc does not show flags, fwmark, sequence data or the full timeout,
// and this file omits persistence data too.
type Entry struct {
	conntable.Connection
	// Expires is the time until the entry expires. It is 0 for an overdue entry.
	Expires time.Duration
	// Synced is set if a sync message created the entry, and not a local packet.
	Synced bool
	// Torn is set if the entry's line was split between two reads of the /proc file. The
	// kernel wrote it before the pause between them, so it may be outdated.
	Torn bool
}

// ReadConns calls fn for each entry of the kernel's connection table; fn must not
// retain the Entry. This is no snapshot: while the table changes, entries may be
// missed or repeated. If the kernel resized the table meanwhile (see TableGrows),
// ReadConns reads all of it again, so that a resize repeats entries but hides none.
//
// The cost is quadratic in the table's size (0.4 s for 10,000 entries under
// emulation), so use it only at start and for slow audits. pace, unless nil, is
// called before each read of some 60 entries. It may wait, or return an error to
// stop.
//
// The error is ErrNotSupported if the kernel has no IPVS, and an *UnreadableError
// if lines were skipped.
func ReadConns(pace func() error, fn func(*Entry) error) error {
	return retryReadIfResized(readTableGeometry, func() error { return readConnsOnce(pace, fn) })
}

func readConnsOnce(pace func() error, fn func(*Entry) error) error {
	f, err := os.Open(procConnTablePath)
	if err != nil {
		return explainError("read the connection table", err, nil)
	}
	defer f.Close()
	if err := (&pacedReader{r: f, pace: pace}).parse(fn); err != nil {
		return fmt.Errorf("%s: %w", procConnTablePath, err)
	}
	return nil
}

// A pacedReader reads the kernel's table from /proc, and calls pace before each read so that
// the caller can slow it down. The kernel resumes by position, so it skips one entry for each
// earlier entry that has vanished. Random read sizes make it skip different entries each time.
type pacedReader struct {
	r    io.Reader
	pace func() error
	// endedMidLine is set if the last read ended within a line.
	endedMidLine bool
	// nextLineIsSplit is set if the next line began in an earlier read.
	nextLineIsSplit bool
}

func (p *pacedReader) Read(b []byte) (int, error) {
	if p.pace != nil {
		if err := p.pace(); err != nil {
			return 0, err
		}
	}
	n, err := p.r.Read(b[:len(b)-rand.IntN(len(b)/2+1)])
	if n > 0 {
		p.nextLineIsSplit = p.endedMidLine
		p.endedMidLine = b[n-1] != '\n'
	}
	return n, err
}

// parse is like ParseConns, and also sets Entry.Torn.
func (p *pacedReader) parse(fn func(*Entry) error) error {
	return ParseConns(p, func(e *Entry) error {
		e.Torn, p.nextLineIsSplit = p.nextLineIsSplit, false
		return fn(e)
	})
}

// ParseConns is ReadConns for text in the format of /proc/net/ip_vs_conn_sync or
// /proc/net/ip_vs_conn. With the latter, Synced is always false.
func ParseConns(r io.Reader, fn func(*Entry) error) error {
	var skipped UnreadableError
	sc := bufio.NewScanner(r)
	for n := 1; sc.Scan(); n++ {
		line := sc.Text()
		if strings.HasPrefix(line, "Pro ") || line == "" {
			continue
		}
		var e Entry
		if err := e.parse(line); err != nil {
			skipped.add(&e, fmt.Errorf("line %d: %w", n, err))
			continue
		}
		if err := fn(&e); err != nil {
			return err
		}
	}
	if err := sc.Err(); err != nil || skipped.Lines == 0 {
		return err
	}
	return &skipped
}

// An UnreadableError reports that a table was read to its end, but that some lines were
// skipped. A newer kernel may print a state by another name.
type UnreadableError struct {
	// Lines counts the skipped lines, and First is the error of the first one.
	Lines int
	First error
	// Keys has the keys of the skipped lines, where they were readable. It holds at most
	// 65,536.
	Keys []conntable.Key
}

const maxUnreadableKeys = 1 << 16

func (u *UnreadableError) Error() string {
	return fmt.Sprintf("unreadable lines skipped: %d, the first is %v", u.Lines, u.First)
}

func (u *UnreadableError) add(e *Entry, err error) {
	u.Lines++
	if u.First == nil {
		u.First = err
	}
	if e.Virtual.IsValid() && len(u.Keys) < maxUnreadableKeys {
		u.Keys = append(u.Keys, e.Key)
	}
}

// parse reads "Pro FromIP FPrt ToIP TPrt DestIP DPrt State [Origin] Expires
// [PEName PEData]" (ip_vs_conn.c, ip_vs_conn_seq_show).
func (e *Entry) parse(line string) error {
	f := strings.Fields(line)
	if len(f) < 9 {
		return fmt.Errorf("%d fields in %q", len(f), line)
	}
	var err error
	if e.Protocol, err = protocolNumber(f[0]); err != nil {
		return err
	}
	for i, to := range []*netip.AddrPort{&e.Client, &e.Virtual, &e.Dest} {
		if *to, err = parseTableAddr(f[1+2*i], f[2+2*i]); err != nil {
			return err
		}
	}
	e.Template = e.Client.Port() == 0 && (f[7] == "NONE" || f[7] == "ASSURED")
	if e.Template {
		e.Flags = conntable.FlagTemplate
	}
	if e.State, err = stateNumber(e.Protocol, e.Template, f[7]); err != nil {
		return err
	}
	expires := f[8]
	if expires == "SYNC" || expires == "LOCAL" {
		e.Synced = expires == "SYNC"
		if len(f) < 10 {
			return fmt.Errorf("no expiry in %q", line)
		}
		expires = f[9]
	}
	s, err := strconv.ParseUint(expires, 10, 64)
	if err != nil {
		return fmt.Errorf("expiry %q: %w", expires, err)
	}
	// An overdue timer shows as a small negative number in 32 bits of
	// seconds or in 64 bits of ticks: nothing real lasts that long.
	if s < 1<<31 {
		e.Expires = time.Duration(s) * time.Second
	}
	return nil
}

func parseTableAddr(addr, port string) (netip.AddrPort, error) {
	p, err := strconv.ParseUint(port, 16, 16)
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("port %q: %w", port, err)
	}
	if len(addr) == 8 && !strings.Contains(addr, ":") {
		b, err := hex.DecodeString(addr)
		if err != nil {
			return netip.AddrPort{}, fmt.Errorf("address %q: %w", addr, err)
		}
		return netip.AddrPortFrom(netip.AddrFrom4([4]byte(b)), uint16(p)), nil
	}
	a, err := netip.ParseAddr(addr)
	if err != nil {
		return netip.AddrPort{}, err
	}
	if !a.Is6() || a.Zone() != "" {
		return netip.AddrPort{}, fmt.Errorf("address %q is neither 8 hex digits nor IPv6", addr)
	}
	return netip.AddrPortFrom(a, uint16(p)), nil
}

// protocolNumber is the inverse of ip_vs_proto_name (ip_vs_core.c).
func protocolNumber(name string) (uint8, error) {
	switch name {
	case "IP":
		return 0, nil
	case "TCP":
		return kernelsync.ProtoTCP, nil
	case "UDP":
		return kernelsync.ProtoUDP, nil
	case "SCTP":
		return kernelsync.ProtoSCTP, nil
	case "ESP":
		return kernelsync.ProtoESP, nil
	case "AH":
		return kernelsync.ProtoAH, nil
	}
	n, err := strconv.ParseUint(strings.TrimPrefix(name, "IP_"), 10, 8)
	if err != nil || !strings.HasPrefix(name, "IP_") {
		return 0, fmt.Errorf("unknown protocol %q", name)
	}
	return uint8(n), nil
}

// These are the states' names as the kernel prints them, indexed by number (ip_vs_proto_tcp.c,
// ip_vs_proto_sctp.c, ip_vs_conn.c).
var (
	tcpStates = []string{
		"NONE", "ESTABLISHED", "SYN_SENT", "SYN_RECV", "FIN_WAIT", "TIME_WAIT",
		"CLOSE", "CLOSE_WAIT", "LAST_ACK", "LISTEN", "SYNACK",
	}
	sctpStates = []string{
		"NONE", "INIT1", "INIT", "C-SENT", "C-REPLIED", "C-WAIT", "COOKIE", "C-ECHOED",
		"ESTABLISHED", "S-SENT", "S-RECEIVED", "S-ACK-SENT", "REJECTED", "CLOSED",
	}
	udpStates      = []string{"UDP"}
	templateStates = []string{"NONE", "ASSURED"}
)

func stateNames(proto uint8, template bool) []string {
	switch {
	case template:
		return templateStates
	case proto == kernelsync.ProtoTCP:
		return tcpStates
	case proto == kernelsync.ProtoSCTP:
		return sctpStates
	case proto == kernelsync.ProtoUDP:
		return udpStates
	}
	return nil
}

// StateName returns the kernel's name for a state, as ipvsadm prints it, or "ERR!" if there is
// none.
func StateName(proto uint8, template bool, state uint16) string {
	names := stateNames(proto, template)
	if int(state) < len(names) {
		return names[state]
	}
	return "ERR!"
}

// StateNames returns all names of states that StateName knows, sorted.
func StateNames() []string {
	all := slices.Concat(tcpStates, udpStates, sctpStates, templateStates)
	slices.Sort(all)
	return slices.Compact(all)
}

func stateNumber(proto uint8, template bool, name string) (uint16, error) {
	names := stateNames(proto, template)
	if i := slices.Index(names, name); i >= 0 {
		return uint16(i), nil
	}
	if names == nil {
		return 0, nil // AH and ESP have one state, without a name
	}
	return 0, fmt.Errorf("protocol %d has no state %q", proto, name)
}
