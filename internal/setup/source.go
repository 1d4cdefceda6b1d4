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

// A source is what the old configuration and the flags say of the cluster.
type source struct {
	checks.Report

	virtuals    []virtual
	peers, ping []string // addresses or names
	prefer      []string
	noFailback  bool
	sync        keepalived.SyncDaemon
	scripts     []keepalived.Scripts
	groups      []resourceGroup

	checkd   *checks.File
	services []health.Service // those of checkd, validated
	comments []string         // remarks on checkd
}

// A virtual is an address that the directors share.
type virtual struct {
	netip.Addr
	device string // "" if the source does not say
	port   uint16 // from --address, or 0
	bits   int    // the prefix length of its LAN, or 0
}

func (m *Machine) read(ctx context.Context, from string) (*source, error) {
	s := &source{checkd: new(checks.File)}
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
	if len(s.virtuals) == 0 {
		for _, service := range s.services {
			if a := service.ID.Addr.Addr(); a.IsValid() {
				s.virtuals = append(s.virtuals, virtual{Addr: a})
			}
		}
	}
	return s, s.Err()
}

// readFile reads any file that checkd reads. Only keepalived's have VRRP instances.
func (s *source) readFile(ctx context.Context, m *Machine, name string) error {
	text, err := m.Files.ReadFile(name)
	if err != nil {
		return config.Invalidf("--from: %w; name a keepalived.conf, ha.cf, ldirectord.cf or mon.cf, or %q", err, fromKernel)
	}
	r, err := m.Load(ctx, name)
	if err != nil {
		return err
	}
	s.checkd, s.services, s.comments = r.File, r.Services, r.Remarks
	vrrp := keepalived.ReadVRRP(name, text, m.ID, m.Files, &s.Report)
	s.peers, s.noFailback, s.sync, s.scripts = vrrp.Peers, vrrp.NoPreempt, vrrp.Sync, vrrp.Scripts
	for _, a := range vrrp.Addresses {
		host, _, _ := strings.Cut(a.Text, "/")
		if ip, _ := netip.ParseAddr(host); ip.IsLinkLocalUnicast() { // VRRP for IPv6 lists one first
			s.Remarkf(a.At, "%v is not taken: saru shares no link-local address, so point routes at another one", ip)
			continue
		}
		s.addVirtual(a.At, a.Text, a.Interface)
	}
	return nil
}

// addVirtual takes an address with a port, with its LAN's prefix length, or alone.
func (s *source) addVirtual(at checks.Place, text, device string) {
	host, rest, _ := strings.Cut(text, "/")
	length, _, _ := strings.Cut(rest, "/")
	bits, _ := strconv.Atoi(length) // haresources may have an interface here
	if a, err := netip.ParseAddrPort(text); err == nil {
		s.virtuals = append(s.virtuals, virtual{Addr: a.Addr(), device: device, port: a.Port()})
	} else if a, err := netip.ParseAddr(host); err == nil {
		s.virtuals = append(s.virtuals, virtual{Addr: a, device: device, bits: bits})
	} else {
		s.Errorf(at, "%q is not an IP address such as 10.9.0.100", text)
	}
}

// overrule applies --address and --servers.
func (s *source) overrule(ctx context.Context, m *Machine, r *Request) error {
	if len(r.Addresses) > 0 {
		s.virtuals = nil
	}
	for _, text := range r.Addresses {
		s.addVirtual(checks.Place{File: "--address"}, text, "")
	}
	if err := s.Err(); err != nil || len(r.Servers) == 0 {
		return err
	}
	if len(s.services) > 0 || r.Target == targetLocal {
		return config.Invalidf("--servers goes neither with --target local nor with the services of --from; leave one out")
	}
	if i := slices.IndexFunc(s.virtuals, func(v virtual) bool { return v.port == 0 }); i >= 0 {
		return config.Invalidf("--servers needs the service's port, as in --address %v", netip.AddrPortFrom(s.virtuals[i].Addr, 80))
	}
	service := &checks.Service{Origin: checks.Origin{Start: checks.Place{File: "--servers"}}, Servers: checks.List(r.Servers), Check: s.connectCheck()}
	for _, v := range s.virtuals {
		service.Listen = append(service.Listen, netip.AddrPortFrom(v.Addr, v.port).String())
	}
	if r.Gateway != "" && r.Gateway != none {
		service.Forward = "nat"
	}
	s.checkd.Services = []*checks.Service{service}
	return s.build(ctx, m, new(checks.Report))
}

func (s *source) readKernel(ctx context.Context, m *Machine) (err error) {
	if s.checkd.Services, err = m.table(); err != nil {
		return fmt.Errorf("read the IPVS table: %w", err)
	}
	for _, service := range s.checkd.Services {
		if service.Protocol == "tcp" && !strings.HasSuffix(service.Listen[0], ":0") {
			service.Check = s.connectCheck()
		}
	}
	s.Remarkf(inKernel, "a table has no health checks: TCP servers get a connect check, others none")
	s.Remarkf(inKernel, "a server that is down now may be missing or have weight 0; look at %s", checkdFile)
	return s.build(ctx, m, new(checks.Report))
}

func (s *source) connectCheck() checks.List {
	return checks.List{s.checkd.AddCheck(&checks.Check{Connect: new(health.Plain)})}
}

// build validates s.checkd. report has the errors and remarks of its readers.
func (s *source) build(ctx context.Context, m *Machine, report *checks.Report) error {
	built, err := s.checkd.Build(ctx, m.Resolver, report)
	if err == nil {
		s.services, s.comments = built.Services, report.Remarks()
	}
	return err
}
