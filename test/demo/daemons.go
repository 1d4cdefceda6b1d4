package demo

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"saru/test/lab"
)

// sharedMAC belongs to no interface: all directors receive it.
const sharedMAC = "02:00:5e:00:01:c9"

// A directorConfig has the values for the configuration files of one director.
type directorConfig struct {
	name, addr string
	// peers are the other directors' addresses.
	peers   []string
	vip     string
	keyFile string

	saruSocket, syncdSocket string
	// backend and source are as in Plan.
	backend, source string
}

func tomlList(list []string) string {
	q := make([]string, len(list))
	for i, s := range list {
		q[i] = fmt.Sprintf("%q", s)
	}
	return "[" + strings.Join(q, ", ") + "]"
}

func (d directorConfig) saruConf(lease time.Duration, delay time.Duration) string {
	return fmt.Sprintf(`[cluster]
name     = "demo"
node     = %q
bind     = "%s:7946"
join     = %s
key_file = %q

[share]
id        = 1
addresses = [%q]
interface = "eth0"
sense     = "src-port"
method    = "hash"
buckets   = 256
mac       = %q
%s
[timing]
lease = %q
delay = %q

[control]
socket = %q
syncd  = %q
`, d.name, d.addr, tomlList(d.peers), d.keyFile, d.vip, sharedMAC, lab.Backend(d.backend).ConfigLines(), lease, delay, d.saruSocket, d.syncdSocket)
}

func (d directorConfig) syncdConf() string {
	return fmt.Sprintf(`[sync]
node      = %q
interface = "eth0"
group     = "239.192.0.81:8849"
key_file  = %q

[kernel]
source = %q

[control]
socket = %q
saru   = %q
`, d.name, d.keyFile, d.source, d.syncdSocket, d.saruSocket)
}

func (r *run) configFor(d *lab.Director) directorConfig {
	c := directorConfig{
		name: d.Name, addr: d.Addr.String(), vip: r.lab.Topology.VIP.String(), keyFile: filepath.Join(r.dir, "cluster.key"),
		saruSocket: filepath.Join(r.dir, d.Name, "saru.sock"), syncdSocket: filepath.Join(r.dir, d.Name, "syncd.sock"),
		backend: r.plan.Backend, source: r.plan.Source,
	}
	for _, o := range r.lab.Directors {
		if o.Name != d.Name {
			c.peers = append(c.peers, o.Addr.String())
		}
	}
	return c
}

// startDirector starts a director's daemons, as its init would at boot.
func (r *run) startDirector(ctx context.Context, d *lab.Director) error {
	c := r.configFor(d)
	own := filepath.Join(r.dir, d.Name)
	if err := os.MkdirAll(own, 0o755); err != nil {
		return err
	}
	delay := time.Duration(0)
	if r.plan.Sync == SyncSyncd {
		if err := r.startDaemon(ctx, d, r.bin.Syncd, "syncd", c.syncdConf()); err != nil {
			return err
		}
		delay = 30 * time.Second
	} else {
		if err := startKernelSync(ctx, d, r.plan.Sync == SyncKernelTuned); err != nil {
			return err
		}
		delay = 5 * time.Second
	}
	if err := r.startDaemon(ctx, d, r.bin.Saru, "saru", c.saruConf(r.plan.Lease, delay)); err != nil {
		return err
	}
	r.watcher.add(d.Name, c.saruSocket)
	return nil
}

func (r *run) startDaemon(ctx context.Context, d *lab.Director, binary, name, conf string) error {
	path := filepath.Join(r.dir, d.Name, name+".toml")
	if err := os.WriteFile(path, []byte(conf), 0o644); err != nil {
		return err
	}
	p, err := d.Start(ctx, name, []string{binary, "run", "--config", path, "--debug", "--log_facility", "-"}, lab.Options{})
	r.mu.Lock()
	defer r.mu.Unlock()
	r.daemons[d.Name+" "+name] = p
	return err
}

// startKernelSync has the kernel's own threads send and receive connections.
func startKernelSync(ctx context.Context, d *lab.Director, tuned bool) error {
	cmds := [][]string{
		{"ipvsadm", "--start-daemon", "master", "--mcast-interface", "eth0", "--syncid", "1"},
		{"ipvsadm", "--start-daemon", "backup", "--mcast-interface", "eth0", "--syncid", "1"},
	}
	if tuned {
		cmds = append([][]string{
			{"sysctl", "-qw", "net.ipv4.vs.sync_threshold=0 0"},
			{"sysctl", "-qw", "net.ipv4.vs.sync_refresh_period=10"},
			{"sysctl", "-qw", "net.ipv4.vs.sync_retries=1"},
		}, cmds...)
	}
	for _, argv := range cmds {
		if _, err := d.Run(ctx, argv...); err != nil {
			return fmt.Errorf("%s: %s: %w", d.Name, strings.Join(argv, " "), err)
		}
	}
	return nil
}
