package health

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"
)

// A Check describes how to test a server, and how results become verdicts.
type Check struct {
	Name string `json:"-"`
	// Kind is the protocol's key in the configuration, such as "https".
	Kind     string
	Protocol Protocol

	Interval, Timeout time.Duration
	// RetryInterval, unless 0, is the pause after each failure that leaves the count below Fall.
	// It is no part of the TargetCheckID, so that a director of an earlier release shares the
	// verdicts if it runs the same keepalived.conf.
	RetryInterval time.Duration `json:"-"`
	// Fall and Rise are the numbers of failures and of passes in a row that change the
	// verdict. Each is at least 1.
	Fall, Rise int
	// Damping is the longest hold time of a flapping server, or 0 for none. See Tracker.
	Damping time.Duration `json:",omitzero"`
	// Connects is the number of cheap runs, each only a TCP connect, between two runs of the
	// whole check.
	Connects int `json:",omitzero"`

	// Source, Interface and Mark are the source address, the outgoing interface and the
	// firewall mark of the check's packets.
	Source    netip.Addr `json:",omitzero"`
	Interface string     `json:",omitzero"`
	Mark      uint32     `json:",omitzero"`

	// ProxyProtocol is "v1" or "v2" if connections begin with a header of the PROXY protocol.
	ProxyProtocol string `json:",omitzero"`
	// SecretFiles maps the name of each secret to the path of its file. The file's content
	// replaces "${name}" in the texts that the check sends. The paths are a part of the
	// TargetCheckID, and the contents are not.
	SecretFiles *map[string]string `json:",omitzero"`
}

// ReportsLoad reports whether the check's results include the server's load.
func (c *Check) ReportsLoad() bool {
	p, isProgram := c.Protocol.(*Program)
	return c.reportsOnlyLoad() || isProgram && p.Load
}

// reportsOnlyLoad reports whether the check's passes and failures are ignored when a server is
// declared up or down. That is true of an agent check, because an unreachable agent changes
// nothing.
func (c *Check) reportsOnlyLoad() bool {
	_, is := c.Protocol.(*Agent)
	return is
}

// A TargetCheckID is a hash of a check's target and parameters, without the check's name.
// Verdicts belong to this ID, so they survive a reload, and a changed check starts without
// one.
type TargetCheckID [16]byte

// A TargetCheck is a check applied to one target. It is the unit that is scheduled and that
// gets a verdict. The fields named Probe and Probes in this package and in package checker
// hold TargetChecks.
type TargetCheck struct {
	ID TargetCheckID
	// Check has the parameters, which all targets of the check share.
	Check *Check
	// Target is the real server's address, with the port to test.
	Target netip.AddrPort
	// Service is zero unless the check passes the service to a program, or tests the path to
	// the service.
	Service ServiceID
	// Tunnel is nil unless the check tests a path through a tunnel.
	Tunnel *Tunnel `json:",omitzero"`
}

// ForTarget applies c to a target on behalf of a service. Services that check the same target
// in the same way get the same ID.
func (c *Check) ForTarget(target netip.AddrPort, service ServiceID) (*TargetCheck, error) {
	return (&TargetCheckBuilder{Check: c}).ForTarget(target, service)
}

// A TargetCheckBuilder applies one check to many targets, and hashes the check's parameters
// only once. The check must not change after the first call.
type TargetCheckBuilder struct {
	*Check
	parametersHash []byte
}

// ForTarget is like Check.ForTarget.
func (c *TargetCheckBuilder) ForTarget(target netip.AddrPort, service ServiceID) (*TargetCheck, error) {
	p := &TargetCheck{Check: c.Check, Target: target}
	portless := netip.AddrPortFrom(target.Addr(), 0)
	switch protocol := c.Protocol.(type) {
	case *Path:
		return c.ForPath(Real{Addr: target}, service)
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
	return c.assignID(p)
}

// waiverRemover takes verify = false out of a check's JSON, because release 0.6.0 does not tell it from
// a missing key. Directors share their verdicts only if the same file gives them the same IDs.
var waiverRemover = strings.NewReplacer(`{"Verify":false,`, `{`, `{"Verify":false}`, `{}`)

// assignID computes the ID of p, and returns p.
func (c *TargetCheckBuilder) assignID(p *TargetCheck) (*TargetCheck, error) {
	if c.parametersHash == nil {
		text, err := json.Marshal(c.Check)
		if err != nil {
			return nil, fmt.Errorf("identify check %q: %w", c.Name, err)
		}
		c.parametersHash = new(sha256.Sum256([]byte(waiverRemover.Replace(string(text)))))[:len(p.ID)]
	}
	text := p.Target.AppendTo(append(make([]byte, 0, 64), c.parametersHash...))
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
