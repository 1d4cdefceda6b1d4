// Package machine looks at the director on which 'saru init' runs, and changes nothing there.
package machine

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"saru/health"
	"saru/internal/base/input"
	"saru/internal/base/lists"
	"saru/internal/checkd/loader"
	"saru/internal/checkd/writer"
	"saru/internal/command/configdir"
	"saru/internal/config"
	"saru/internal/kernel/claimfilter"
	"saru/internal/kernel/nl"
	"saru/internal/saru/preflight"
	"saru/ipvs"
)

// A Machine is the director on which the files are made.
type Machine struct {
	// Loader has the machine's files, its users, its resolver and its short host name.
	loader.Loader

	Addresses     []Addr
	ReadIPVSTable func() ([]writer.Service, error)
	HasInterface  func(name string) bool
	// FindSource returns the source address of the route to a host, or an invalid address.
	FindSource func(host netip.Addr) netip.Addr
	// InterfacesWithoutMAC lists lo and the tunnels.
	InterfacesWithoutMAC []string
	FindProgram          func(name string) Program
	RunsKeepalived       bool
	IsShBash             bool
	// TryForwarding returns an error if the kernel lacks what mode forward needs.
	TryForwarding func() error
	// CanFilterARP reports whether the kernel has what local = "owner" needs.
	CanFilterARP func() bool
}

// An Addr is an address of this machine on an interface other than loopback.
type Addr struct {
	netip.Prefix
	Device string
}

// Inspect reads this machine's host name and addresses.
func Inspect() (*Machine, error) {
	m := &Machine{Loader: configdir.NewLoader(), ReadIPVSTable: readIPVSTable, FindSource: findSourceAddr, TryForwarding: preflight.TryForwarding}
	interfaces, err := net.Interfaces()
	if err != nil {
		return nil, fmt.Errorf("list interfaces: %w", err)
	}
	m.HasInterface = func(name string) bool {
		return slices.ContainsFunc(interfaces, func(ifi net.Interface) bool { return ifi.Name == name })
	}
	m.Host = loader.OSHost()
	// Thousands of real servers may name one script.
	programs := map[string]Program{}
	m.FindProgram = func(name string) Program {
		if _, isKnown := programs[name]; !isKnown {
			programs[name] = FindProgramFile(name)
		}
		return programs[name]
	}
	m.RunsKeepalived = isKeepalivedRunning()
	m.CanFilterARP = sync.OnceValue(canFilterARP)
	m.IsShBash = isShBash()
	for _, ifi := range interfaces {
		if len(ifi.HardwareAddr) == 0 {
			m.InterfacesWithoutMAC = append(m.InterfacesWithoutMAC, ifi.Name)
		}
		addrs, err := ifi.Addrs()
		if err != nil {
			return nil, fmt.Errorf("list addresses of %s: %w", ifi.Name, err)
		}
		for _, a := range addrs {
			if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().IsGlobalUnicast() && ifi.Flags&net.FlagLoopback == 0 {
				m.Addresses = append(m.Addresses, Addr{p, ifi.Name})
			}
		}
	}
	return m, nil
}

func ShortHostName(host string) string {
	name, _, _ := strings.Cut(host, ".")
	return name
}

// LongestPrefixMatch returns the address with the smallest network that contains a.
func LongestPrefixMatch(addresses []Addr, a netip.Addr) (best Addr, found bool) {
	for _, own := range addresses {
		if own.Contains(a) && own.Bits() > best.Bits() {
			best = own
		}
	}
	return best, best.IsValid()
}

// FindExistingConfig returns a value for --from that exists on this machine, or "".
func (m *Machine) FindExistingConfig() string {
	for _, name := range []string{KeepalivedPath, "/etc/ha.d/ha.cf", "/etc/ha.d/ldirectord.cf"} {
		if m.HasFile(name) {
			return name
		}
	}
	// A kernel without IPVS gives an error, and no services.
	if services, _ := m.ReadIPVSTable(); len(services) > 0 {
		return KernelTable
	}
	return ""
}

func (m *Machine) HasFile(file string) bool {
	_, err := m.Files.ReadFile(file)
	return err == nil
}

// ReadPresentFiles returns the files in dir on which a decision depends. Writing reports those that cannot be read.
func (m *Machine) ReadPresentFiles(dir string) configdir.Files {
	present := configdir.Files{}
	for _, name := range []string{configdir.SaruFile, configdir.CheckdFile} {
		if text, err := m.Files.ReadFile(filepath.Join(dir, name)); err == nil {
			present[name] = text
		}
	}
	return present
}

func (m *Machine) HasAddr(a netip.Addr) bool {
	return slices.ContainsFunc(m.Addresses, func(own Addr) bool { return own.Addr() == a })
}

const KeepalivedPath = "/etc/keepalived/keepalived.conf"

// KernelTable is the value of --from for the kernel's IPVS table.
const KernelTable = "ipvs"

const MaxHosts = 1000

// ResolveHosts returns the hosts' IPv4 addresses. It skips the machine's own name, which
// Debian resolves to 127.0.1.1.
func (m *Machine) ResolveHosts(ctx context.Context, hosts []string) (all []netip.Addr, err error) {
	var distinct []string
	for _, host := range hosts {
		distinct = lists.AppendUnique(distinct, host)
		if len(distinct) > MaxHosts {
			return nil, config.Invalidf("more than %s hosts are named", input.FormatCount(MaxHosts))
		}
	}
	for _, host := range distinct {
		a, err := netip.ParseAddr(host)
		if err != nil {
			if strings.EqualFold(ShortHostName(host), m.KeepalivedID) {
				continue
			}
			if found, _ := m.Resolver.LookupNetIP(ctx, "ip4", host); len(found) > 0 {
				a = found[0].Unmap()
			}
		}
		if a.IsLinkLocalUnicast() {
			return nil, config.Invalidf("%v is a link-local address, which is not supported", a)
		}
		if !a.Is4() || !a.IsGlobalUnicast() {
			return nil, config.Invalidf("%q is not the IPv4 address or the name of a host", host)
		}
		all = lists.AppendUnique(all, a)
	}
	return all, nil
}

func findSourceAddr(host netip.Addr) netip.Addr {
	// An error means that there is no route.
	route, _ := nl.FindRoute(host, nil)
	return route.Source
}

// CanFilterARP assumes the best for a user other than root, who cannot find out.
func canFilterARP() bool { return os.Geteuid() != 0 || claimfilter.Probe(true) == nil }

func readIPVSTable() (_ []writer.Service, err error) {
	c, err := ipvs.Dial()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	return ListServices(c)
}

// ListServices returns the kernel's IPVS table, in a fixed order.
func ListServices(k writer.Kernel) (all []writer.Service, _ error) {
	w := writer.New(k)
	if err := w.ReadServices(); err != nil {
		return nil, err
	}
	ids := w.ServiceIDs()
	slices.SortFunc(ids, func(a, b health.ServiceID) int { return cmp.Compare(a.String(), b.String()) })
	for _, id := range ids {
		if err := w.ReadServers(id, time.Now()); err != nil {
			return nil, err
		}
		service, _ := w.Service(id)
		all = append(all, service)
	}
	return all, nil
}

// A Program describes a program that an old configuration names.
type Program struct {
	Path         string
	IsExecutable bool
	IsBinary     bool
	// Text is empty if the file is binary or cannot be read.
	Text string
}

// maxScriptSize is how much of a script is searched.
const maxScriptSize = 256 << 10

// FindProgramFile looks for a program as a daemon would, which runs in the root folder.
func FindProgramFile(name string) (p Program) {
	p.Path = filepath.Join("/", name)
	if !strings.Contains(name, "/") {
		p.Path, _ = exec.LookPath(name)
		if p.Path == "" {
			// The PATH of a user other than root may lack this folder.
			p.Path = filepath.Join("/usr/sbin", name)
		}
	}
	info, err := os.Stat(p.Path)
	if err != nil || !info.Mode().IsRegular() {
		return p
	}
	p.IsExecutable = info.Mode()&0o111 != 0
	f, err := os.Open(p.Path)
	if err != nil {
		return p
	}
	defer f.Close()
	// What could not be read is reported as not seen.
	text, _ := io.ReadAll(io.LimitReader(f, maxScriptSize))
	p.IsBinary = bytes.IndexByte(text, 0) >= 0
	if !p.IsBinary {
		p.Text = string(text)
	}
	return p
}

// isKeepalivedRunning reports whether keepalived's file of process ids names a live process.
func isKeepalivedRunning() bool {
	pid, err := input.ReadFile("/run/keepalived.pid", input.MaxFileSize)
	if err != nil {
		return false
	}
	name, _ := os.ReadFile(filepath.Join("/proc", string(bytes.TrimSpace(pid)), "comm"))
	return string(name) == "keepalived\n"
}

func isShBash() bool {
	path, _ := filepath.EvalSymlinks("/bin/sh")
	return filepath.Base(path) == "bash"
}
