package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sync/errgroup"

	"saru/test/lab"
)

// These are the addresses of the lab's default topology.
const (
	service = "10.9.0.100:80"
	peers   = "10.9.0.3,10.9.0.4"
	servers = "10.9.0.21,10.9.0.22"
)

type site struct {
	*lab.Lab
	binDir    string
	hasIPVS   bool
	listeners []net.Listener
	serving   errgroup.Group
}

func newSite(bin string) (s *site, err error) {
	if err := lab.CheckRoot(); err != nil {
		return nil, err
	}
	s = &site{hasIPVS: lab.HasIPVS()}
	if s.binDir, err = filepath.Abs(bin); err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "saru-try")
	if err != nil {
		return nil, err
	}
	if s.Lab, err = lab.New(context.Background(), lab.Topology{Directors: 3, RealServers: 2, Clients: 1}, dir); err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	return s, nil
}

func (s *site) close() error {
	for _, l := range s.listeners {
		l.Close()
	}
	return errors.Join(s.serving.Wait(), s.Close(), os.RemoveAll(s.Dir))
}

func (s *site) start() error {
	fmt.Printf("Starting directors d1, d2 and d3 at %s, real servers r1 and r2, and a client.\nConfigurations and logs are in %s until you quit.\n", service, s.Dir)
	for _, r := range s.RealServers {
		if err := s.startWebServer(r); err != nil {
			return err
		}
	}
	if err := s.writeConfigs(); err != nil {
		return err
	}
	for _, d := range s.Directors {
		if err := s.startDaemons(d); err != nil {
			return err
		}
	}
	return nil
}

// writeConfigs makes the files, which all directors share.
func (s *site) writeConfigs() error {
	args := []string{"init", "--address", service, "--peers", peers}
	if s.hasIPVS {
		args = append(args, "--servers", servers)
	} else {
		fmt.Println("This kernel has no IPVS: a proxy on each director stands in, without syncd and checkd.")
	}
	fmt.Printf("\n  saru %s\n\n", strings.Join(args, " "))
	_, err := s.Directors[0].Run(context.Background(), s.command("saru", args...)...)
	return err
}

func (s *site) command(program string, args ...string) []string {
	return append([]string{filepath.Join(s.binDir, program), "--config", filepath.Join(s.Dir, program+".toml")}, args...)
}

func (s *site) startDaemons(d *lab.Director) error {
	daemons := []string{"checkd", "syncd", "saru"}
	if !s.hasIPVS {
		daemons = []string{"saru"}
		if _, err := d.Start(context.Background(), "proxy", []string{"/proc/self/exe"}, lab.Options{Env: []string{envProxy + "=" + servers}}); err != nil {
			return err
		}
	}
	named := []string{"unshare", "--uts", "sh", "-c", `echo "$0" >/proc/sys/kernel/hostname && exec "$@"`, d.Name}
	for _, name := range daemons {
		if _, err := d.Start(context.Background(), name, append(named, s.command(name, "run", "--log_facility", "-")...), lab.Options{}); err != nil {
			return err
		}
	}
	return nil
}

func (s *site) status() string {
	for _, d := range s.Directors {
		if d.Running() {
			// On failure out has the error message.
			out, _ := d.Run(context.Background(), s.command("saru", "status")...)
			return out
		}
	}
	return "No director has power."
}
