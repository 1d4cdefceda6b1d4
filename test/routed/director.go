package routed

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"saru/test/datagrams"
	"saru/test/lab"
)

// metricsAddr is in each director's own namespace.
const metricsAddr = "127.0.0.1:9646"

// A Director runs saru, a routing daemon, and servers that answer with its name.
type Director struct {
	*lab.Node
	Saru    *lab.Process
	Speaker *lab.Speaker

	site    *Site
	servers []io.Closer
}

// Boot powers the director on, and starts its programs.
func (d *Director) Boot() error {
	if err := d.Node.Boot(); err != nil {
		return err
	}
	return d.start()
}

// PowerCut takes the director's power away.
func (d *Director) PowerCut() error {
	err := d.CutLink()
	// Open sockets would keep the namespace alive.
	d.closeServers()
	return errors.Join(err, d.Node.PowerCut())
}

func (d *Director) start() (err error) {
	if err := errors.Join(d.Do(d.openServers), d.WriteConfig(d.site.Addresses)); err != nil {
		return err
	}
	if d.Speaker, err = d.StartSpeaker(d.site.ctx, d.site.directorConfig(d)); err != nil {
		return err
	}
	return d.StartSaru()
}

func (d *Director) openServers() error {
	for i, ledger := range d.site.Ledgers {
		listen := datagrams.Listen
		if d.site.targets[i].Is6() {
			listen = datagrams.Listen6
		}
		c, err := listen(servicePort)
		if err != nil {
			return err
		}
		d.servers = append(d.servers, c)
		d.site.tasks.Go(func() { ledger.Receive(c, d.Name) })
	}
	for _, network := range []string{"tcp4", "tcp6"} {
		l, err := net.ListenTCP(network, &net.TCPAddr{Port: servicePort})
		if err != nil {
			return err
		}
		d.servers = append(d.servers, l)
		d.site.tasks.Go(func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				_, _ = io.WriteString(c, d.Name) // The client reports a missing answer.
				c.Close()
			}
		})
	}
	return nil
}

func (d *Director) closeServers() {
	for _, c := range d.servers {
		c.Close()
	}
	d.servers = nil
}

func (d *Director) configPath() string { return filepath.Join(d.Dir, "saru.toml") }

// WriteConfig writes saru.toml with these virtual addresses. Its lease is long, since a route does
// not depend on it, and heartbeats cost processor time.
func (d *Director) WriteConfig(addresses []string) error {
	var join, vips []string
	for _, other := range d.site.Directors {
		join = append(join, strconv.Quote(other.Addr.String()))
	}
	for _, a := range addresses {
		vips = append(vips, strconv.Quote(a))
	}
	target := "local"
	if d.site.usesIPVS {
		target = "ipvs"
	}
	return os.WriteFile(d.configPath(), fmt.Appendf(nil, `[cluster]
name = "routed"
node = %q
bind = %q
join = [%s]
key_file = %q
[share]
mode = "routed"
addresses = [%s]
target = %q
[share.route]
%s
[timing]
lease = "2s"
delay = "0s"
[control]
metrics = %q
`, d.Name, d.Addr, strings.Join(join, ", "), d.site.keyFile, strings.Join(vips, ", "), target, d.site.RouteKeys, metricsAddr), 0o644)
}

// StartSaru starts the daemon, with further flags.
func (d *Director) StartSaru(flags ...string) (err error) {
	d.Saru, err = d.Start(d.site.ctx, "saru", append([]string{d.site.Saru, "--config", d.configPath(), "--log_facility", "-"}, flags...), lab.Options{})
	return err
}

// Command runs a command of saru, and returns its output.
func (d *Director) Command(args ...string) (string, error) {
	return d.Run(d.site.ctx, append([]string{d.site.Saru, "--config", d.configPath()}, args...)...)
}
