package proxy

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"saru/internal/saru/api"
	"saru/test/lib/cluster"
	"saru/test/lib/lab"
)

const vip = "10.9.0.100"

// No session is resumed, so each new connection costs a full handshake.
const haproxyConf = `global
	nbthread 1
	maxconn 2000
	tune.ssl.cachesize 0
defaults
	mode http
	timeout client 1m
	timeout server 1m
	timeout connect 5s
	http-reuse always
listen web
	bind :443 ssl crt %s no-tls-tickets
	server nginx %s:80
`

// The log has one byte for each request, so its size counts them.
const nginxConf = `daemon off;
master_process off;
pid /run/nginx.pid;
events { worker_connections 4096; }
http {
	log_format newline '';
	access_log requests newline;
	keepalive_requests 10000000;
	sendfile on;
	server { listen 80; root .; }
}
`

const keepalivedConf = `vrrp_instance vip {
	state BACKUP
	interface eth0
	virtual_router_id 51
	priority %d
	virtual_ipaddress {
		%s/24
	}
}
`

// A system is a kind of cluster. Its mode is saru's share.mode, or modeKeepalived.
type system struct {
	mode      string
	directors int
}

const modeKeepalived = "keepalived"

func (s system) String() string { return fmt.Sprintf("%s:%d", s.mode, s.directors) }

func (s system) countActive() int {
	if s.mode == modeKeepalived {
		return 1
	}
	return s.directors
}

// A site is a running system with its client and its web server.
type site struct {
	system
	lab            *lab.Lab
	client, server *lab.Node
	members        cluster.Cluster
	budgets        []*budget
}

// start does not wait until the site serves. The caller must close the site, also after an error.
func (s *site) start(ctx context.Context, dir, binDir string) (err error) {
	dir = filepath.Join(dir, fmt.Sprint(s.mode, s.directors))
	// 'saru init' refuses to replace the files of an earlier run.
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	// The web server is one of the lab's clients, because its real servers have the virtual IP.
	if s.lab, err = lab.New(ctx, lab.Topology{Directors: s.directors, Clients: 2}, dir); err != nil {
		return err
	}
	s.client, s.server = s.lab.Clients[0], s.lab.Clients[1]
	s.members = cluster.New(s.lab.Directors, binDir)
	if err := errors.Join(s.startServer(ctx), s.startProxies(ctx)); err != nil {
		return err
	}
	if s.mode == modeKeepalived {
		return s.startKeepalived(ctx)
	}
	return s.startSaru(ctx)
}

func (s *site) startServer(ctx context.Context) error {
	files := map[string]string{"nginx.conf": nginxConf}
	for _, l := range loads {
		files[l.name] = strings.Repeat("x", l.replyBytes)
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(s.server.Dir, name), []byte(text), 0o644); err != nil {
			return err
		}
	}
	_, err := s.server.Start(ctx, "nginx", []string{"nginx", "-e", "stderr", "-p", s.server.Dir, "-c", "nginx.conf"}, lab.Options{})
	return err
}

func (s *site) startProxies(ctx context.Context) error {
	pem := filepath.Join(s.lab.Dir, "site.pem")
	if _, err := s.server.Run(ctx, "openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=bench", "-keyout", pem+".key", "-out", pem); err != nil {
		return err
	}
	for _, d := range s.members {
		conf := filepath.Join(d.Dir, "haproxy.cfg")
		if err := os.WriteFile(conf, fmt.Appendf(nil, haproxyConf, pem, s.server.Addr), 0o644); err != nil {
			return err
		}
		if err := d.StartProgram(ctx, "haproxy", "haproxy", "-db", "-f", conf); err != nil {
			return err
		}
		thread, err := startReceiveThreads(d.Node)
		if err != nil {
			return err
		}
		b, err := newBudget(d.Process("haproxy").Pid(), thread)
		if err != nil {
			return err
		}
		s.budgets = append(s.budgets, b)
	}
	return nil
}

func (s *site) startKeepalived(ctx context.Context) error {
	for i, d := range s.members {
		if err := d.WriteFile("keepalived.conf", fmt.Sprintf(keepalivedConf, 150-50*i, vip)); err != nil {
			return err
		}
		if err := d.StartProgram(ctx, "keepalived", "keepalived", "--dont-fork", "--log-console", "--vrrp", "--use-file", d.Path("keepalived.conf")); err != nil {
			return err
		}
	}
	return nil
}

func (s *site) startSaru(ctx context.Context) error {
	flags := []string{"--address", vip + ":443", "--target", "local", "--mode", s.mode, "--sticky=false"}
	if err := s.members.SetUp(ctx, flags...); err != nil {
		return err
	}
	for _, d := range s.members {
		if err := d.StartAndAwait(ctx, "saru"); err != nil {
			return err
		}
	}
	return nil
}

// check returns an error unless the site serves as its system should.
func (s *site) check(ctx context.Context) error {
	for i, d := range s.members {
		if err := d.CheckRunning("haproxy", "keepalived", "saru"); err != nil {
			return err
		}
		var err error
		if s.mode == modeKeepalived {
			err = checkVIP(ctx, d, i == 0)
		} else {
			err = s.checkShare(ctx, d)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", d, err)
		}
	}
	return nil
}

func checkVIP(ctx context.Context, d *cluster.Director, isMaster bool) error {
	addrs, err := d.Run(ctx, "ip", "-brief", "address")
	if err == nil && strings.Contains(addrs, vip) != isMaster {
		return errors.New("the virtual IP is not on the first director alone")
	}
	return err
}

func (s *site) checkShare(ctx context.Context, d *cluster.Director) error {
	var status api.Status
	if err := d.Ask(ctx, "saru", "/status", &status); err != nil {
		return err
	}
	share := status.Share
	if even := share.TotalBuckets / s.directors; share.OpenBuckets < even || share.OpenBuckets > even+1 {
		return fmt.Errorf("saru serves %d of %d buckets", share.OpenBuckets, share.TotalBuckets)
	}
	if share.Mode != s.mode {
		return fmt.Errorf("saru is in mode %s", share.Mode)
	}
	return nil
}

func (s *site) awaitServing(ctx context.Context) error {
	for deadline := time.Now().Add(time.Minute); ; {
		if err := s.check(ctx); err == nil || time.Now().After(deadline) {
			return err
		}
		if err := sleep(ctx, time.Second); err != nil {
			return err
		}
	}
}

func (s *site) close() error {
	if s.lab == nil {
		return nil
	}
	err := s.lab.Close()
	for _, b := range s.budgets {
		err = errors.Join(err, b.remove())
	}
	return err
}
