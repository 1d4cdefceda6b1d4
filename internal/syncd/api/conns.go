package api

import (
	"fmt"
	"io"
	"net/netip"
	"time"

	"saru/conntable"
	"saru/internal/base/printable"
	"saru/internal/syncd/source"
	"saru/ipvs"
)

// A Conn is a connection in the output of GET /conns, one JSON object per line.
type Conn struct {
	Protocol        string  `json:"proto"`
	State           string  `json:"state"`
	SecondsToExpiry float64 `json:"expire_s"`
	Client          string  `json:"client"`
	Virtual         string  `json:"virtual"`
	Dest            string  `json:"dest"`
	FWMark          uint32  `json:"fwmark,omitempty"`
	// Source is what the real server sees in place of Client under full NAT.
	Source netip.AddrPort `json:"source,omitzero"`
	// ForwardMethod is the forwarding method: masq, gate, ipip, local or bypass.
	ForwardMethod string `json:"forward"`
	Template      bool   `json:"template,omitempty"`
	Deleted       bool   `json:"deleted,omitempty"`
	// Owned is true if this node announced the connection last.
	Owned bool `json:"owned"`
	// VersionClock is the clock of the connection's version, in microseconds since 1970.
	VersionClock uint64 `json:"clock"`
	// PEName names the persistence engine, and PEData is its data, such as a SIP call ID. Both
	// are escaped for printing.
	PEName string `json:"pe_name,omitempty"`
	PEData string `json:"pe_data,omitempty"`
}

// ConnOf converts the mirror's record r for output. self is the local node, which decides the
// field Owned.
func ConnOf(r *conntable.Record, self conntable.NodeID) Conn {
	return Conn{
		Protocol: source.ProtocolName(r.Protocol), State: ipvs.StateName(r.Protocol, r.Template, r.State), SecondsToExpiry: r.Remaining.Seconds(),
		Client: source.KernelClient(&r.Key).String(), Virtual: r.Virtual.String(), Dest: r.Dest.String(), Source: r.Source, FWMark: r.FWMark,
		ForwardMethod: source.ForwardMethodName(r.Flags), Template: r.Template, Deleted: r.Deleted,
		Owned: isOwnedBy(r, self), VersionClock: r.Version.Clock, PEName: printable.Escape(r.PEName), PEData: printable.Escape(r.PEData),
	}
}

const connLineFormat = "%-3s %-6s %-11s %-18s %-18s %s\n"

// PrintConnsHeader writes the header of ipvsadm -Lnc.
func PrintConnsHeader(w io.Writer) error {
	if _, err := fmt.Fprintln(w, "IPVS connection entries"); err != nil {
		return err
	}
	_, err := fmt.Fprintf(w, connLineFormat, "pro", "expire", "state", "source", "virtual", "destination")
	return err
}

// Print writes c as ipvsadm -Lnc does. A persistence engine's data is added as with ipvsadm's
// --persistent-conn.
func (c *Conn) Print(w io.Writer) error {
	left := time.Duration(c.SecondsToExpiry * float64(time.Second)).Round(time.Second)
	expire := fmt.Sprintf("%02d:%02d", int(left/time.Minute), int(left%time.Minute/time.Second))
	dest := c.Dest
	if c.PEData != "" {
		dest = fmt.Sprintf("%-16s %-18s %s", dest, c.PEName, c.PEData)
	}
	_, err := fmt.Fprintf(w, connLineFormat, c.Protocol, expire, c.State, c.Client, c.Virtual, dest)
	return err
}

// isOwnedBy reports whether the node self announced r last, or found it in its kernel as
// an entry that a packet created. Each connection has one owner in the cluster.
func isOwnedBy(r *conntable.Record, self conntable.NodeID) bool {
	return r.Version.Node == self && r.Flags&conntable.FlagSync == 0
}
