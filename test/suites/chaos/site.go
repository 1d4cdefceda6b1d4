package chaos

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sync/errgroup"

	"saru/test/lib/ambient"
	"saru/test/lib/cluster"
	"saru/test/lib/lab"
)

const (
	servicePort = 80
	numClients  = 2
)

var (
	clusterNetwork = lab.Network{Interface: "eth1", Subnet: netip.MustParsePrefix("10.9.1.0/24")}
	// insideNetwork has the real servers under LVS-NAT.
	insideNetwork = lab.Network{Interface: "eth2", Subnet: netip.MustParsePrefix("10.9.2.0/24"), HasRealServers: true}
	insideGateway = netip.MustParseAddr("10.9.2.1")
)

// A site is two or three directors with their servers and clients.
type site struct {
	config    Config
	backend   lab.Backend
	fastPath  lab.FastPath
	lab       *lab.Lab
	directors []*director
	// servers are the real servers, or in the native variant the directors' own.
	servers []*server
	clients []*lab.Node
	// router is the LAN's default router. It is nil in a routed site, whose router is the lab's.
	router *lab.Node
	ledger *ledger
	// copy runs while a director's port is congested.
	copy bulkCopy
	// scripts is nil in a site without programs in [notify].
	scripts *scriptLog
	// hasSecondVIP is set if secondVIP is in the list that all directors last had in common.
	hasSecondVIP bool
	// fastPackets is the count of the last checkFastPath.
	fastPackets uint64
}

// newSite makes the network and the files, and starts servers and daemons. The caller must close
// a site that is not nil, also after an error.
func newSite(ctx context.Context, p Plan, binDir, dir string, clock func() time.Duration) (*site, error) {
	c := p.Config
	topology := lab.Topology{Directors: c.countDirectors(), Clients: numClients, Routed: isRouted(c)}
	if isOnLAN(c) {
		// One more host becomes the default router.
		topology.Clients++
	}
	if c.Variant == Guest {
		topology.RealServers = numServers
		if err := preload(c, binDir); err != nil {
			return nil, err
		}
	}
	if c.HasOwnNetwork {
		topology.Networks = append(topology.Networks, clusterNetwork)
	}
	if c.Forwarding == "nat" {
		topology.Networks = append(topology.Networks, insideNetwork)
	}
	if c.HasGroup {
		topology.Networks = append(topology.Networks, groupNetwork)
	}
	l, err := lab.New(ctx, topology, dir)
	if err != nil {
		return nil, err
	}
	s := &site{config: c, backend: p.backend(), lab: l, clients: l.Clients[:numClients], ledger: &ledger{clock: clock}, hasSecondVIP: c.StartsWithSecondVIP}
	s.fastPath = p.fastPath().ForProgram(binDir)
	if c.hasPrograms() {
		s.scripts = &scriptLog{path: filepath.Join(l.Dir, "scripts.log"), active: map[int]bool{}}
	}
	if isOnLAN(c) {
		s.router = l.Clients[numClients]
		if err := ambient.ConnectRouter(s.router, s.clients[numClients-1]); err != nil {
			return s, fmt.Errorf("router: %w", err)
		}
	}
	if c.HasNextHops {
		if err := ambient.RouteThroughNextHops(s.router, l.Topology.VIP, c.listNextHops()); err != nil {
			return s, fmt.Errorf("router: %w", err)
		}
	}
	directors := cluster.New(l.Directors, binDir)
	for i, d := range directors {
		d.MountPoint = configDir
		s.directors = append(s.directors, &director{Director: d, host: p.Hosts[i], daemons: c.daemons(), originals: map[string]string{}})
	}
	if err := s.startDHCPServers(ctx); err != nil {
		return s, err
	}
	// The hosts take turns, because a counted clock leaps past deadlines while one of them loads modules.
	for _, d := range s.directors {
		if err := s.prepareDirector(ctx, d); err != nil {
			return s, err
		}
	}
	if err := s.startServers(ctx); err != nil {
		return s, err
	}
	if err := s.writeConfigs(ctx, directors); err != nil {
		return s, err
	}
	for _, d := range s.directors {
		if err := s.openFirewall(ctx, d); err != nil {
			return s, err
		}
	}
	if isRouted(c) {
		if _, err := l.Router.StartBGP(ctx, bfdInterval); err != nil {
			return s, err
		}
	}
	return s, s.forEachDirector(func(d *director) error { return errors.Join(s.startBIRD(ctx, d), d.StartAndAwait(ctx, d.daemons...)) })
}

// prepareDirector sets up a machine that has just booted.
func (s *site) prepareDirector(ctx context.Context, d *director) error {
	return errors.Join(d.prepareMachine(), s.setUpHost(ctx, d))
}

// preload reads programs and modules that a step would otherwise be the first to need.
// A counted clock leaps ahead while the guest waits for a file.
func preload(c Config, binDir string) error {
	if !lab.HasIPVS() {
		return lab.ErrNoIPVS
	}
	programs := []string{"/proc/self/exe"}
	for _, daemon := range c.daemons() {
		programs = append(programs, filepath.Join(binDir, daemon))
	}
	if err := lab.Preload(programs...); err != nil {
		return err
	}
	script := "modprobe --all ip_vs_wlc sch_tbf nft_numgen nft_limit && ipvsadm -L && tc qdisc show && ip link && busybox true && sleep 0 && rm -f '' && nft --check '" + firewall("output", "rt ip nexthop 10.9.0.21") + "'"
	if out, err := exec.Command("sh", "-c", script).CombinedOutput(); err != nil {
		return fmt.Errorf("preload: %w: %s", err, out)
	}
	return nil
}

func (s *site) close() error {
	s.copy.stop()
	for _, d := range s.directors {
		d.poller.Load().close()
	}
	for _, server := range s.servers {
		server.stop()
	}
	return s.lab.Close()
}

func (s *site) forEachDirector(f func(*director) error) error {
	var group errgroup.Group
	for _, d := range s.directors {
		group.Go(func() error { return f(d) })
	}
	return group.Wait()
}

func (s *site) service() netip.AddrPort { return netip.AddrPortFrom(s.lab.Topology.VIP, servicePort) }

// clusterAddr returns the address at which the other directors know d.
func (s *site) clusterAddr(d *director) netip.Addr {
	if s.config.HasOwnNetwork {
		return clusterNetwork.AddrOf(d.Node)
	}
	return d.Addr
}

// serverAddrs returns the addresses at which the directors know the real servers.
func (s *site) serverAddrs() (addrs []string) {
	for _, r := range s.lab.RealServers {
		addr := r.Addr
		if s.config.Forwarding == "nat" {
			addr = insideNetwork.AddrOf(r)
		}
		addrs = append(addrs, addr.String())
	}
	return addrs
}

func (s *site) startServers(ctx context.Context) error {
	nodes := s.lab.RealServers
	if s.config.Variant == Native {
		for _, d := range s.directors {
			nodes = append(nodes, d.Node)
		}
	}
	for i, node := range nodes {
		server := &server{node: node, index: byte(i), ledger: s.ledger, udpAddr: s.service()}
		if node.Container != nil {
			server.setPublished = func(isPublished bool) error { return s.directors[i].setPortPublished(ctx, servicePort, isPublished) }
		}
		var err error
		switch s.config.Forwarding {
		case "tun":
			err = node.SetUpTunnel(lab.IPIP)
		case "gue":
			err = node.SetUpTunnel(lab.GUE)
		case "nat":
			server.udpAddr = netip.AddrPortFrom(insideNetwork.AddrOf(node), servicePort)
			err = errors.Join(s.setServerVIP(node, netlink.AddrDel), node.Do(routeThroughInsideGateway))
		}
		if !s.config.sendsAnswers() {
			err = errors.Join(err, s.setDefaultRoute(node, true))
		}
		if err != nil {
			return err
		}
		s.servers = append(s.servers, server)
		if err := server.start(); err != nil {
			return err
		}
	}
	return nil
}

// routeThroughInsideGateway takes a real server off the clients' LAN.
func routeThroughInsideGateway() error {
	return errors.Join(
		netlink.LinkSetDown(linkNamed(lab.Interface)),
		netlink.RouteAdd(&netlink.Route{Gw: insideGateway.AsSlice()}),
	)
}

// setServerVIP adds or deletes the virtual address on a real server's lo.
func (s *site) setServerVIP(r *lab.Node, change func(netlink.Link, *netlink.Addr) error) error {
	return r.Do(func() error {
		lo, err := netlink.LinkByName("lo")
		if err != nil {
			return err
		}
		return change(lo, &netlink.Addr{IPNet: netlink.NewIPNet(s.lab.Topology.VIP.AsSlice())})
	})
}

// initArguments returns the arguments of 'saru init' on d1, as in docs/guide-new.md or
// docs/guide-keepalived.md.
func (s *site) initArguments() ([]string, error) {
	var peers []string
	for _, d := range s.directors[1:] {
		peers = append(peers, s.clusterAddr(d).String())
	}
	args := []string{"init", "--peers", strings.Join(peers, ",")}
	if s.config.IsConverted {
		path, err := s.writeKeepalivedConf(s.directors[0])
		return append(args, "--from", path), err
	}
	args = append(args, "--address", s.service().String(), "--mode", s.config.Mode, "--sticky=false")
	if s.config.HasNextHops {
		args = append(args, "--next_hops", strings.Join(s.config.listNextHops(), ","))
	}
	if s.config.Variant == Guest {
		args = append(args, "--servers", strings.Join(s.serverAddrs(), ","))
	}
	if s.config.Forwarding == "nat" {
		args = append(args, "--gateway", insideGateway.String())
	}
	return args, nil
}

// writeConfigs runs 'saru init' on d1, and an import on the others.
func (s *site) writeConfigs(ctx context.Context, directors cluster.Cluster) error {
	first := s.directors[0]
	args, err := s.initArguments()
	if err != nil {
		return err
	}
	if _, err := first.runSaru(ctx, args...); err != nil {
		return err
	}
	if err := s.editConfigs(first); err != nil {
		return err
	}
	return directors.ImportFiles(ctx)
}

// editConfigs adds what 'saru init' has no flag for: the UDP service, the tunnel, further
// addresses, trackers, and the options of mode single.
func (s *site) editConfigs(d *director) error {
	c := s.config
	if c.Variant == Guest && !c.IsConverted {
		err := d.editFile("checkd.toml", func(text string) string {
			const header = "[[service]]\n"
			if method, isTunnel := map[string]string{"tun": "'tun'", "gue": "'gue:6080'"}[c.Forwarding]; isTunnel {
				// In mode routed 'saru init' has written a method already.
				text = strings.Replace(text, "forward = 'tun'\n", "", 1)
				text = strings.Replace(text, header, header+"forward = "+method+"\n", 1)
			}
			_, service, _ := strings.Cut(text, header)
			return text + "\n" + header + "protocol = 'udp'\n" + service
		})
		if err != nil {
			return err
		}
	}
	err := d.editFile("saru.toml", func(text string) string {
		if c.IsConverted && withoutIPVS(c) {
			// The guide ends with this edit.
			text = cluster.SetKeys(text, fmt.Sprintf("share.probe_ports = [%d]", servicePort))
		}
		if !c.IsConverted && !isSingle(c) && !isRouted(c) {
			// The servers on the directors stand in for IPVS, which has the default lease.
			text = cluster.SetKeys(text, "timing.lease =")
		}
		text = cluster.SetKeys(text, "[share]\n"+s.fastPath.ConfigLine())
		return s.setAddresses(setBackend(text, s.backend), s.hasSecondVIP) + trackerSection(trackerDegrades, "degrade") + trackerSection(trackerCloses, "close")
	})
	if err != nil || !isSingle(c) || c.IsConverted {
		return err
	}
	var notify string
	if c.HasResources {
		script := filepath.Join(s.lab.Dir, "resource")
		if err := os.WriteFile(script, []byte(s.scripts.resourceScript()), 0o755); err != nil {
			return err
		}
		notify = fmt.Sprintf("\n[notify]\nresources = [%q]\n", script)
	}
	return d.editFile("saru.toml", func(text string) string {
		text = cluster.SetKeys(text, fmt.Sprint("share.failback = ", c.Failback))
		if c.HasPreference {
			text = cluster.SetKeys(text, "share.prefer = "+cluster.List([]string{"d1", "d2", "d3"}[:len(s.directors)]))
		}
		return text + notify
	})
}

// trackerSection returns a tracker that fails while configDir has a file with the kind's name.
func trackerSection(k Kind, effect string) string {
	return fmt.Sprintf("\n[[track]]\nname = %q\nfile = %q\neffect = %q\n", k, filepath.Join(configDir, string(k)), effect)
}
