package chaos

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/vishvananda/netlink"

	"saru/internal/seal"
	"saru/test/lib/cluster"
	"saru/test/lib/lab"
)

const (
	// restartDelay is the longest RestartSec of the daemons' units.
	restartDelay = time.Second
	// rebootTime lets the others take a director's share before it is back.
	rebootTime = 2 * time.Second
	// stallTime is a pause such as a snapshot or a live migration causes.
	stallTime = time.Second
	// rejoinTime lets a restarted director serve again before the next one stops.
	rejoinTime = 3 * time.Second
)

// errRefused marks the failure of a command that saru may refuse while the cluster has a fault.
var errRefused = errors.New("refused")

// perform carries out a step. directorOf maps roles to directors. untouched is a director that
// no event of the episode acts on.
func (s *site) perform(ctx context.Context, step Step, directorOf [numDirectors]int, untouched *director) error {
	d := s.directors[directorOf[step.Target]]
	// either runs the action, or in a repair its undoing.
	either := func(do, undo func() error) error {
		if step.IsRepair {
			return undo()
		}
		return do()
	}
	command := func(on *director, args ...string) func() error {
		return func() error {
			if _, err := on.runSaru(ctx, args...); err != nil {
				return fmt.Errorf("%w: %w", errRefused, err)
			}
			return nil
		}
	}
	edit := func(file string, change func(string) string) error {
		return either(func() error { return d.editFile(file, change) }, func() error { return d.restoreFile(file) })
	}
	block := func(node *lab.Node, rules string) error {
		if step.IsRepair {
			rules = "delete table inet firewall"
		}
		_, err := node.Run(ctx, "nft", rules)
		return err
	}
	startDaemon := func() error { return d.StartAndAwait(ctx, step.Daemon) }

	switch step.Kind {
	case quiet:
		return s.forEachDirector((*director).renewLease)
	case reload:
		return d.Reload(d.daemons...)
	case move:
		return command(untouched, "move", "1", s.clusterAddr(d).String())()
	case drain:
		// Our clients never end their local connections, so the drain must not wait for them.
		return either(command(d, "drain", "--wait", "1s"), command(d, "undrain"))
	case freeze:
		return either(command(untouched, "freeze"), command(untouched, "unfreeze"))

	case reloadWeight:
		err := edit("saru.toml", func(text string) string { return cluster.SetKeys(text, "cluster.weight = 200") })
		return errors.Join(err, d.Reload("saru"))
	case refusedReload:
		err := edit(step.Daemon+".toml", func(text string) string { return text + "misspelt = true\n" })
		return errors.Join(err, d.Reload(step.Daemon))
	case editedChecks:
		addr := s.serverAddrs()[0]
		if s.config.IsConverted {
			addr += fmt.Sprintf(":%d", servicePort)
		}
		err := edit("checkd.toml", func(text string) string { return strings.ReplaceAll(text, "'"+addr+"'", "'"+addr+" weight=2'") })
		return errors.Join(err, d.Reload("checkd"))
	case editedShare:
		err := edit("saru.toml", func(text string) string { return cluster.SetKeys(text, "share.buckets = 128") })
		return errors.Join(err, d.restartDaemons(ctx, "saru"))
	case otherKey:
		err := edit("cluster.key", func(string) string { return seal.NewKey() + "\n" })
		return errors.Join(err, d.restartDaemons(ctx, d.daemons...))

	case finishedAddressChange:
		return either(func() error { return s.reloadAddresses(d, !s.hasSecondVIP) }, s.finishAddressChange)
	case undoneAddressChange:
		return s.reloadAddresses(d, s.hasSecondVIP == step.IsRepair)

	case trackerDegrades, trackerCloses:
		path := d.Path(string(step.Kind))
		return either(func() error { return os.WriteFile(path, []byte("1\n"), 0o644) }, func() error { return os.Remove(path) })
	case groupLinkDown:
		set := func(change func(netlink.Link) error) func() error {
			link := linkNamed(groupNetwork.Interface)
			return func() error { return d.Do(func() error { return change(link) }) }
		}
		return either(set(netlink.LinkSetDown), set(netlink.LinkSetUp))

	case restart:
		return d.restartDaemons(ctx, step.Daemon)
	case restartAll:
		for _, d := range s.directors {
			if err := d.restartDaemons(ctx, "saru"); err != nil {
				return err
			}
			time.Sleep(rejoinTime)
		}
		return nil
	case crash:
		err := d.KillDaemon(step.Daemon)
		time.Sleep(restartDelay)
		return errors.Join(err, startDaemon())
	case stop:
		return either(func() error { return d.StopDaemon(step.Daemon) }, startDaemon)
	case kill:
		return either(func() error { return d.KillDaemon(step.Daemon) }, startDaemon)
	case hang:
		if step.IsRepair {
			hung := d.hung
			d.hung = nil
			defer d.SetProcess("saru", hung)
			return hung.Resume()
		}
		d.hung = d.TakeProcess("saru")
		return d.hung.Suspend()
	case shortStall:
		stalled := d.TakeProcess("saru")
		defer d.SetProcess("saru", stalled)
		err := stalled.Suspend()
		time.Sleep(stallTime)
		return errors.Join(err, stalled.Resume())

	case killBIRD:
		return either(d.bird.Kill, func() error { return s.startBIRD(ctx, d) })
	case rehash:
		return s.lab.Router.Rehash()

	case flushIPVS:
		_, err := d.Run(ctx, "ipvsadm", "-C")
		return err
	case flushNftables:
		return s.flushRuleset(ctx, d)

	case powerCut:
		return either(func() error { return s.cutPower(d) }, func() error { return s.boot(ctx, d, true) })
	case bootWithNoServer:
		if step.IsRepair {
			return s.localServer(d).start()
		}
		err := s.cutPower(d)
		time.Sleep(rebootTime)
		return errors.Join(err, s.boot(ctx, d, false))
	case noCarrier:
		return either(d.CutLink, d.RestoreLink)
	case silentLink, deadUplink:
		var far []*lab.Node
		for _, role := range step.roles() {
			far = append(far, s.directors[directorOf[role]].Node)
		}
		return either(func() error { return s.lab.Split(far...) }, s.lab.Heal)
	case deaf, mute, lossy:
		if step.IsRepair {
			return s.runOnSwitch(ctx, "nft", "delete table netdev port")
		}
		return s.runOnSwitch(ctx, "nft", dropRules(step.Kind, d.Name))
	case congested:
		return either(func() error { return s.congest(ctx, d) }, func() error { return s.endCongestion(ctx, d) })
	case lostAddress:
		return s.setOwnAddress(d, step.IsRepair)
	case lostRoute:
		return s.setDefaultRoute(d.Node, step.IsRepair)

	case blockClients:
		return block(d.Node, s.blockClientsRules(d))
	case blockGossip:
		const match = "meta l4proto { tcp, udp } th dport 7946"
		return block(d.Node, firewall("input", match)+"; "+firewall("output", match))
	case blockServers:
		// Under direct routing only the next hop tells that a packet goes to a real server.
		match := "rt ip nexthop"
		if isRouted(s.config) {
			match = "ip daddr"
		}
		return block(d.Node, firewall("output", match+" { "+strings.Join(s.serverAddrs(), ", ")+" }"))

	case deadLocalServer:
		return setServersRunning(step.IsRepair, s.localServer(d))
	case deadServer:
		return setServersRunning(step.IsRepair, s.servers[step.Target])
	case allServersDead:
		return setServersRunning(step.IsRepair, s.servers...)
	case silentServer:
		return block(s.lab.RealServers[step.Target], firewall("input", ""))
	case serverLacksVIP:
		if step.IsRepair {
			return s.setServerVIP(s.lab.RealServers[step.Target], netlink.AddrAdd)
		}
		return s.setServerVIP(s.lab.RealServers[step.Target], netlink.AddrDel)
	}
	return fmt.Errorf("no action for %s", step.Kind)
}

// firewall returns an nftables table that drops the matching packets at a hook.
func firewall(hook, match string) string {
	return fmt.Sprintf("table inet firewall { chain %s { type filter hook %[1]s priority 0; %s drop; }; }", hook, match)
}

func setServersRunning(shouldRun bool, servers ...*server) (err error) {
	for _, server := range servers {
		if shouldRun {
			err = errors.Join(err, server.start())
			continue
		}
		server.stop()
		if server.setPublished != nil {
			err = errors.Join(err, server.setPublished(false))
		}
	}
	return err
}

// localServer returns the server on a director, or nil if the site has real servers.
func (s *site) localServer(d *director) *server {
	for _, server := range s.servers {
		if server.node == d.Node {
			return server
		}
	}
	return nil
}

func (s *site) cutPower(d *director) (err error) {
	// The daemons must not notice the end of the link, nor the clients that of the server.
	for _, daemon := range d.daemons {
		err = errors.Join(err, d.TakeProcess(daemon).Suspend())
	}
	err = errors.Join(err, d.CutLink())
	// A connection would keep the namespace until the next sample.
	d.poller.Load().close()
	if server := s.localServer(d); server != nil {
		server.stop()
	}
	if s.scripts != nil {
		err = errors.Join(err, s.scripts.recordPowerOff(d.Name))
	}
	return errors.Join(err, d.PowerCut())
}

func (s *site) boot(ctx context.Context, d *director, startsServer bool) error {
	if err := d.Boot(); err != nil {
		return err
	}
	if err := s.prepareDirector(ctx, d); err != nil {
		return err
	}
	if server := s.localServer(d); server != nil && startsServer {
		if err := server.start(); err != nil {
			return err
		}
	}
	return errors.Join(s.startBIRD(ctx, d), d.StartAndAwait(ctx, d.daemons...))
}
