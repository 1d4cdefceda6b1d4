package setup

import (
	"context"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"saru/health"
	"saru/internal/checkd/loader/keepalived"
	checks "saru/internal/checkd/settings"
	"saru/internal/config"
)

// fromKernel is the value of From for the kernel's IPVS table.
const fromKernel = "ipvs"

// An importedConfig has the settings that were read from the configuration of keepalived,
// heartbeat, ldirectord or mon, or from the IPVS table, with --address and --servers applied.
type sourceConfig struct {
	checks.Report

	virtualAddrs []virtualAddr
	// peers and pingHosts are addresses or host names.
	peers, pingHosts []string
	prefer           []string
	noFailback       bool
	syncDaemon       keepalived.SyncDaemon
	scripts          []keepalived.NotifyScripts
	resourceGroups   []resourceGroup

	checkd *checks.File
	// services are the validated services of checkdConfig.
	services []health.Service
	// checkdRemarks become the comments at the top of checkd.toml.
	checkdRemarks []string
}

// A virtualAddr is an address that the directors share.
type virtualAddr struct {
	netip.Addr
	// device is the address's interface, or "" if the source names none.
	device string
	// port is the port given with --address, or 0.
	port uint16
	// bits is the prefix length of the address's LAN, or 0.
	bits int
}

func (m *Machine) readSource(ctx context.Context, from string) (*sourceConfig, error) {
	s := &sourceConfig{checkd: new(checks.File)}
	var err error
	switch base := filepath.Base(from); {
	case from == "" || from == none:
	case from == fromKernel:
		err = s.readKernel(ctx, m)
	case base == "haresources":
		err = s.readHeartbeat(ctx, m, filepath.Join(filepath.Dir(from), "ha.cf"))
	case base == "ha.cf" || base == "ha.conf":
		err = s.readHeartbeat(ctx, m, from)
	default:
		err = s.readFile(ctx, m, from)
	}
	if err != nil {
		return nil, err
	}
	if len(s.virtualAddrs) == 0 {
		for _, service := range s.services {
			if a := service.ID.Addr.Addr(); a.IsValid() {
				s.virtualAddrs = append(s.virtualAddrs, virtualAddr{Addr: a})
			}
		}
	}
	return s, s.Err()
}

// readFile reads any file that checkd reads. Only keepalived's have VRRP instances.
func (s *sourceConfig) readFile(ctx context.Context, m *Machine, name string) error {
	text, err := m.Files.ReadFile(name)
	if err != nil {
		return config.Invalidf("--from: %w; name a keepalived.conf, ha.cf, ldirectord.cf or mon.cf, or %q", err, fromKernel)
	}
	r, err := m.Load(ctx, name)
	if err != nil {
		return err
	}
	s.checkd, s.services, s.checkdRemarks = r.File, r.Services, r.Remarks
	vrrp := keepalived.ReadVRRP(name, text, m.KeepalivedID, m.Files, &s.Report)
	s.peers, s.noFailback, s.syncDaemon, s.scripts = vrrp.Peers, vrrp.NoPreempt, vrrp.SyncDaemon, vrrp.Scripts
	for _, a := range vrrp.Addresses {
		host, _, _ := strings.Cut(a.Text, "/")
		// VRRP for IPv6 lists a link-local address first.
		if ip, _ := netip.ParseAddr(host); ip.IsLinkLocalUnicast() {
			s.Remarkf(a.At, "%v is not taken: saru shares no link-local address, so point routes at another one", ip)
			continue
		}
		s.addVirtual(a.At, a.Text, a.Interface)
	}
	return nil
}

// addVirtual adds a virtual address. The text may end with a port or with a prefix length.
func (s *sourceConfig) addVirtual(at checks.FileLine, text, device string) {
	host, rest, _ := strings.Cut(text, "/")
	length, _, _ := strings.Cut(rest, "/")
	// haresources may have an interface in place of the length.
	bits, _ := strconv.Atoi(length)
	if a, err := netip.ParseAddrPort(text); err == nil {
		s.virtualAddrs = append(s.virtualAddrs, virtualAddr{Addr: a.Addr(), device: device, port: a.Port()})
	} else if a, err := netip.ParseAddr(host); err == nil {
		s.virtualAddrs = append(s.virtualAddrs, virtualAddr{Addr: a, device: device, bits: bits})
	} else {
		s.Errorf(at, "%q is not an IP address such as 10.9.0.100", text)
	}
}

// applyFlags applies --address and --servers.
func (s *sourceConfig) applyFlags(ctx context.Context, m *Machine, r *Request) error {
	if len(r.Addresses) > 0 {
		s.virtualAddrs = nil
	}
	for _, text := range r.Addresses {
		s.addVirtual(checks.FileLine{File: "--address"}, text, "")
	}
	if err := s.Err(); err != nil || len(r.Servers) == 0 {
		return err
	}
	if len(s.services) > 0 || r.Target == targetLocal {
		return config.Invalidf("--servers goes neither with --target local nor with the services of --from; leave one out")
	}
	if i := slices.IndexFunc(s.virtualAddrs, func(v virtualAddr) bool { return v.port == 0 }); i >= 0 {
		return config.Invalidf("--servers needs the service's port, as in --address %v", netip.AddrPortFrom(s.virtualAddrs[i].Addr, 80))
	}
	service := &checks.Service{SectionOrigin: checks.SectionOrigin{Start: checks.FileLine{File: "--servers"}}, Servers: checks.StringList(r.Servers), CheckNames: s.addConnectCheck()}
	for _, v := range s.virtualAddrs {
		service.Listen = append(service.Listen, netip.AddrPortFrom(v.Addr, v.port).String())
	}
	if r.Gateway != "" && r.Gateway != none {
		service.ForwardingMethod = "nat"
	}
	s.checkd.Services = []*checks.Service{service}
	return s.buildServices(ctx, m, new(checks.Report))
}

func (s *sourceConfig) readKernel(ctx context.Context, m *Machine) (err error) {
	if s.checkd.Services, err = m.readIPVSTable(); err != nil {
		return fmt.Errorf("read the IPVS table: %w", err)
	}
	for _, service := range s.checkd.Services {
		if service.Protocol == "tcp" && !strings.HasSuffix(service.Listen[0], ":0") {
			service.CheckNames = s.addConnectCheck()
		}
	}
	s.Remarkf(kernelPlace, "a table has no health checks: TCP servers get a connect check, others none")
	s.Remarkf(kernelPlace, "a server that is down now may be missing or have weight 0; look at %s", checkdFile)
	return s.buildServices(ctx, m, new(checks.Report))
}

func (s *sourceConfig) addConnectCheck() checks.StringList {
	return checks.StringList{s.checkd.AddCheck(&checks.Check{Connect: new(health.Plain)})}
}

// buildServices validates s.checkd, and sets s.services. report has the errors and remarks
// from reading the files.
func (s *sourceConfig) buildServices(ctx context.Context, m *Machine, report *checks.Report) error {
	built, err := s.checkd.Build(ctx, m.Resolver, report)
	if err == nil {
		s.services, s.checkdRemarks = built.Services, report.Remarks()
	}
	return err
}
