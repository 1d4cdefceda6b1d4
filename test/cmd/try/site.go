package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"saru/test/lib/cluster"
	"saru/test/lib/lab"
)

// These are the addresses of the lab's default topology.
const (
	service = "10.9.0.100:80"
	peers   = "10.9.0.3,10.9.0.4"
	servers = "10.9.0.21,10.9.0.22"
)

const directorCount = 3

// waitTimeout bounds every wait for the cluster, on the clock of the machine that runs it.
const waitTimeout = time.Minute

var errNoNamespaces = errors.New("cannot build a network of namespaces")

// A site is the machines and their programs.
type site struct {
	*lab.Lab
	directors cluster.Cluster
	variant   variant
	// servers has the servers that should be running.
	servers map[*lab.Node]*lab.Process
}

func newSite(bin string, v variant) (s *site, err error) {
	s = &site{variant: v, servers: map[*lab.Node]*lab.Process{}}
	if isHiddenFromNodes(os.TempDir()) {
		if err := os.Unsetenv("TMPDIR"); err != nil {
			return nil, err
		}
	}
	dir, err := os.MkdirTemp("", "saru-try")
	if err != nil {
		return nil, err
	}
	// The programs on the nodes inherit the variable. A "saru init" that is killed at an early exit
	// cannot remove its temporary folder, which must therefore be in ours.
	if err := os.Setenv("TMPDIR", dir); err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	topology := lab.Topology{Directors: directorCount, Clients: 1}
	if s.hasIPVS() {
		topology.RealServers = 2
	}
	if s.Lab, err = lab.New(context.Background(), topology, dir); err != nil {
		return nil, errors.Join(fmt.Errorf("%w: %w", errNoNamespaces, err), os.RemoveAll(dir))
	}
	s.directors = cluster.New(s.Directors, reachFromNodes(bin))
	for _, d := range s.directors {
		d.ConfigDir = s.Dir
	}
	return s, nil
}

// isHiddenFromNodes reports whether a path is below /run, which each node has for itself.
func isHiddenFromNodes(path string) bool { return strings.HasPrefix(path+"/", "/run/") }

// reachFromNodes returns a path by which the nodes can run the programs of a folder.
func reachFromNodes(dir string) string {
	if isHiddenFromNodes(dir) {
		return fmt.Sprintf("/proc/%d/root%s", os.Getpid(), dir)
	}
	return dir
}

func (s *site) close() error {
	if err := errors.Join(s.Close(), os.RemoveAll(s.Dir)); err != nil {
		return fmt.Errorf("%w: %w", errCleanUp, err)
	}
	return nil
}

func (s *site) hasIPVS() bool { return s.variant != alone }

// allDaemons has a director's daemons in the order of their start.
var allDaemons = []string{"checkd", "syncd", "saru"}

func (s *site) daemons() []string {
	if s.hasIPVS() {
		return allDaemons
	}
	return []string{"saru"}
}

// start writes the files, which all directors share, and returns when the cluster is healthy.
func (s *site) start(ctx context.Context) error {
	for _, r := range s.RealServers {
		if err := s.startServer(r); err != nil {
			return err
		}
	}
	args := []string{"init", "--address", service, "--peers", peers}
	if s.hasIPVS() {
		args = append(args, "--servers", servers)
	} else {
		// The servers on the directors stand in for IPVS, and the clients have few addresses.
		args = append(args, "--mode", "forward", "--sticky=false")
	}
	if _, err := s.runSaru(ctx, s.Directors[0], args...); err != nil {
		return err
	}
	if s.variant == native {
		// A daemon would wait for a kernel feature that is missing, and "saru check" names it.
		if _, err := s.runSaru(ctx, s.Directors[0], "check", "--verbose=false"); err != nil {
			return err
		}
	}
	for _, d := range s.Directors {
		if err := s.startDirector(d); err != nil {
			return err
		}
	}
	return s.awaitStatus(ctx, s.Directors[0], "healthy: 3 of 3 directors serve")
}

func (s *site) startDirector(d *lab.Director) error {
	if err := d.SetHostname(d.Name); err != nil {
		return err
	}
	if !s.hasIPVS() {
		if err := s.startServer(d.Node); err != nil {
			return err
		}
	}
	for _, name := range s.daemons() {
		if err := s.directors.Of(d).StartDaemon(context.Background(), name); err != nil {
			return err
		}
	}
	return nil
}

func (s *site) startServer(n *lab.Node) (err error) {
	s.servers[n], err = n.Start(context.Background(), "server", []string{"/proc/self/exe", "-serve", n.Name}, lab.Options{})
	return err
}

func (s *site) cutPower(d *lab.Director) error {
	delete(s.servers, d.Node)
	for _, name := range s.daemons() {
		s.directors.Of(d).TakeProcess(name)
	}
	return d.PowerCut()
}

func (s *site) runSaru(ctx context.Context, d *lab.Director, args ...string) (string, error) {
	return s.directors.Of(d).RunSaru(ctx, args...)
}

// awaitStatus waits until the first line of "saru status" on d contains want.
func (s *site) awaitStatus(ctx context.Context, d *lab.Director, want string) error {
	for deadline := time.Now().Add(waitTimeout); ; {
		if err := sleep(ctx, time.Second); err != nil {
			return err
		}
		if err := s.checkProcesses(); err != nil {
			return err
		}
		// After a failure out has the reason.
		out, _ := s.runSaru(ctx, d, "status")
		if first, _, _ := strings.Cut(out, "\n"); strings.Contains(first, want) {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("after %v 'saru status' on %v does not say %q:\n%s", waitTimeout, d, want, out)
		}
	}
}

// checkProcesses returns an error if a program has ended. The error quotes the end of the log,
// because the folder is about to be removed.
func (s *site) checkProcesses() error {
	for node, p := range s.servers {
		if err := cluster.CheckRunning(node, p); err != nil {
			return err
		}
	}
	for _, d := range s.directors {
		if err := d.CheckRunning(s.daemons()...); err != nil {
			return err
		}
	}
	return nil
}
