package writer

import (
	"errors"
	"net/netip"

	"golang.org/x/sys/unix"

	"saru/health"
	"saru/internal/kernel/sysctl"
	"saru/ipvs"
)

// These sysctls below net.ipv4.vs are on for good, because without them weight 0 does not keep all new
// connections from a server (Documentation/networking/ipvs-sysctl.rst).
const (
	// sysctlExpireTemplates gives a persistent client another server if its own has weight 0
	// (ip_vs_check_template in ip_vs_conn.c).
	sysctlExpireTemplates = "expire_quiescent_template"
	// sysctlExpireConnections does so for a connection that reuses the port of an earlier one
	// (ip_vs_in_hook in ip_vs_core.c). It also makes the kernel drop all entries of a deleted server.
	sysctlExpireConnections = "expire_nodest_conn"
)

// A Host is the part of IPVS that netlink does not offer. A Kernel that is not a Host is taken
// to have no flows.
type Host interface {
	SetSysctl(sysctl string, on bool) error
	Flows() (map[Flow]bool, error)
}

// A Flow stands for the UDP or SCTP entries that lead from one virtual address to one server.
type Flow struct {
	// Service is the address that clients use, because entries show no firewall mark.
	Service health.ServiceID
	Server  netip.Addr
}

// System is the Kernel and Host of the calling thread's network namespace.
type System struct{ *ipvs.Client }

// SetSysctl turns a sysctl on or off, unless it has that value.
func (System) SetSysctl(name string, on bool) error {
	if sysctl.IsOn(sysctl.IPVS+name) == on {
		return nil
	}
	value := "0"
	if on {
		value = "1"
	}
	return sysctl.Write(sysctl.IPVS+name, value)
}

// maxScannedEntries limits a reading of the kernel's entries, whose cost is quadratic. They come in
// the order of a hash, so the first ones are a fair sample.
const maxScannedEntries = 10_000

var errScanLimitReached = errors.New("enough entries were read")

// Flows returns the flows among the kernel's entries.
func (System) Flows() (map[Flow]bool, error) {
	found, read := map[Flow]bool{}, 0
	err := ipvs.ReadConns(nil, func(e *ipvs.Entry) error {
		if !e.Template && (e.Protocol == unix.IPPROTO_UDP || e.Protocol == unix.IPPROTO_SCTP) {
			to := health.ServiceID{Protocol: protocolMapping.fromKernel(uint8(e.Protocol)), Addr: e.Virtual, IPv6: e.Virtual.Addr().Is6()}
			found[Flow{to, e.Dest.Addr()}] = true
		}
		read++
		if read == maxScannedEntries {
			return errScanLimitReached
		}
		return nil
	})
	if errors.Is(err, errScanLimitReached) {
		err = nil
	}
	return found, err
}

// noHost stands in for the Host of a Kernel that has none.
type noHost struct{}

func (noHost) SetSysctl(string, bool) error  { return nil }
func (noHost) Flows() (map[Flow]bool, error) { return nil, nil }
