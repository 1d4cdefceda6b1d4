package health

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"net/netip"
	"time"

	"github.com/cespare/xxhash/v2"
)

// A Check says how to test a server, and how results become verdicts.
type Check struct {
	Name     string `json:"-"`
	Kind     string // the protocol's key in the configuration, such as "https"
	Protocol Protocol

	Interval, Timeout time.Duration
	Fall, Rise        int           // results in a row that change the verdict; at least 1
	Damping           time.Duration `json:",omitzero"` // see Tracker; 0 for none
	Connects          int           `json:",omitzero"` // plain connects between two full checks

	Source    netip.Addr `json:",omitzero"` // of the check's packets, like the next two
	Interface string     `json:",omitzero"`
	Mark      uint32     `json:",omitzero"`

	// ProxyProtocol is "v1" or "v2" if connections begin with a header of the PROXY protocol.
	ProxyProtocol string `json:",omitzero"`
	// SecretFiles has a path for each name. The file's content replaces "${name}" in the
	// texts that the check sends. The paths are a part of the ProbeID, and the contents are not.
	SecretFiles *map[string]string `json:",omitzero"`
}

// ReportsLoad reports whether the check's results include the server's load.
func (c *Check) ReportsLoad() bool {
	p, isProgram := c.Protocol.(*Program)
	return c.advisory() || isProgram && p.Load
}

// advisory reports whether the check has no verdict: an unreachable agent changes nothing.
func (c *Check) advisory() bool {
	_, is := c.Protocol.(*Agent)
	return is
}

// A ProbeID is a hash of a probe's target and parameters, without the check's name.
// Verdicts belong to it: they survive a reload, and a changed check starts without one.
type ProbeID [16]byte

// A Probe is a check applied to one target.
type Probe struct {
	ID      ProbeID
	Check   *Check
	Target  netip.AddrPort
	Service ServiceID // It is zero unless the check passes the service to a program, or tests the path to it.
	Tunnel  *Tunnel   `json:",omitzero"` // It is nil unless the check tests a path through a tunnel.
}

// Probe applies c to a target on behalf of a service. Services that check the same
// target in the same way get the same ID.
func (c *Check) Probe(target netip.AddrPort, service ServiceID) (*Probe, error) {
	return (&Prober{Check: c}).Probe(target, service)
}

// A Prober applies one check to many targets, and hashes its parameters only once.
// The check must not change after the first probe.
type Prober struct {
	*Check
	parameters []byte
}

// Probe is like Check.Probe.
func (c *Prober) Probe(target netip.AddrPort, service ServiceID) (*Probe, error) {
	p := &Probe{Check: c.Check, Target: target}
	portless := netip.AddrPortFrom(target.Addr(), 0)
	switch protocol := c.Protocol.(type) {
	case *Path:
		return c.ProbePath(Real{Addr: target}, service)
	case *Ping:
		p.Target = portless
	case *Program:
		if protocol.Convention == Ldirectord {
			p.Service = service
		} else {
			p.Target = portless
		}
	default:
		if target.Port() == 0 {
			return nil, fmt.Errorf("check %q has no port to connect to; give the server or the check one", c.Name)
		}
	}
	return c.identify(p)
}

// identify gives a probe its ID.
func (c *Prober) identify(p *Probe) (*Probe, error) {
	if c.parameters == nil {
		text, err := json.Marshal(c.Check)
		if err != nil {
			return nil, fmt.Errorf("identify check %q: %w", c.Name, err)
		}
		c.parameters = new(sha256.Sum256(text))[:len(p.ID)]
	}
	text := p.Target.AppendTo(append(make([]byte, 0, 64), c.parameters...))
	if p.Service != (ServiceID{}) {
		text = append(text, " "+p.Service.Label()...)
	}
	if t := p.Tunnel; t != nil {
		text = append(text, fmt.Sprintf(" tunnel %s:%d+%s", t.Type, t.Port, t.Checksum)...)
	}
	// The operator chooses the targets, so a fast hash will do.
	binary.BigEndian.PutUint64(p.ID[:8], xxhash.Sum64(text))
	binary.BigEndian.PutUint64(p.ID[8:], xxhash.Sum64(text[1:]))
	return p, nil
}
