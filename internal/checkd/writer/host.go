package writer

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"os"

	"golang.org/x/sys/unix"

	"saru/health"
	"saru/ipvs"
)

// The switches below net.ipv4.vs that decide what becomes of a server's entries
// (Documentation/networking/ipvs-sysctl.rst).
const (
	ExpireTemplates   = "expire_quiescent_template"
	ExpireConnections = "expire_nodest_conn"
)

// A Host is the part of IPVS that netlink does not offer. A Kernel that is no Host is taken
// to have both switches off, and no flows.
type Host interface {
	IsOn(sysctl string) bool
	Turn(sysctl string, on bool) error
	Flows() (map[Flow]bool, error)
}

// A Flow stands for the UDP or SCTP entries that lead from one virtual address to one server.
type Flow struct {
	To     health.ServiceID // Entries show no firewall mark, so this is the address that clients use.
	Server netip.Addr
}

// System is the Kernel and Host of the calling thread's network namespace.
type System struct{ *ipvs.Client }

const sysctlDir = "/proc/sys/net/ipv4/vs/"

// IsOn reports whether a switch is on. One that cannot be read has its default, which is off.
func (System) IsOn(sysctl string) bool {
	value, err := os.ReadFile(sysctlDir + sysctl)
	return err == nil && string(value) != "0\n"
}

// Turn sets a switch.
func (System) Turn(sysctl string, on bool) error {
	value := "0"
	if on {
		value = "1"
	}
	return os.WriteFile(sysctlDir+sysctl, []byte(value), 0o644)
}

// mostEntries limits a reading of the kernel's entries, whose cost is quadratic. They come in
// the order of a hash, so the first ones are a fair sample.
const mostEntries = 10_000

var errEnoughEntries = errors.New("enough entries were read")

// Flows returns the flows among the kernel's entries.
func (System) Flows() (map[Flow]bool, error) {
	found, read := map[Flow]bool{}, 0
	err := ipvs.ReadConns(nil, func(e *ipvs.Entry) error {
		if !e.Template && (e.Protocol == unix.IPPROTO_UDP || e.Protocol == unix.IPPROTO_SCTP) {
			to := health.ServiceID{Protocol: protocols.from(uint8(e.Protocol)), Addr: e.Virtual, IPv6: e.Virtual.Addr().Is6()}
			found[Flow{to, e.Dest.Addr()}] = true
		}
		if read++; read == mostEntries {
			return errEnoughEntries
		}
		return nil
	})
	if errors.Is(err, errEnoughEntries) {
		err = nil
	}
	return found, err
}

// An expirySwitch changes the sysctl ExpireConnections for the time of one Set.
type expirySwitch struct {
	host    Host
	known   bool
	was, is bool
	err     error // This is the first failure.
}

// wasOn returns the operator's setting.
func (s *expirySwitch) wasOn() bool {
	if !s.known {
		s.known, s.was = true, s.host.IsOn(ExpireConnections)
		s.is = s.was
	}
	return s.was
}

// turn sets the sysctl for a purpose, and reports whether it has that value now.
func (s *expirySwitch) turn(on bool, purpose string) bool {
	if s.wasOn(); s.is == on {
		return true
	}
	if err := s.host.Turn(ExpireConnections, on); err != nil {
		s.err = cmp.Or(s.err, fmt.Errorf("cannot %s: %w; let checkd write that file", purpose, err))
		return false
	}
	s.is = on
	return true
}

// restore puts the operator's setting back, and returns the first failure.
func (s *expirySwitch) restore() error {
	if s.known {
		s.turn(s.was, "restore a sysctl")
	}
	return s.err
}

// noHost stands in for the Host of a Kernel that has none.
type noHost struct{}

func (noHost) IsOn(string) bool              { return false }
func (noHost) Turn(string, bool) error       { return nil }
func (noHost) Flows() (map[Flow]bool, error) { return nil, nil }
