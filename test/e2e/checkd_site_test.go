package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/checkd/api"
	"saru/internal/control"
	"saru/ipvs"
	"saru/test/lab"
)

// A farm is a site whose IPVS is empty until a health checker fills it.
type farm struct {
	*site
	checkd string // the program
}

func newFarm(t *testing.T, name string, directors int) *farm {
	s := newSite(t, lab.Topology{Name: name, Directors: directors, RealServers: 3, Clients: 1}, setup{stopped: true, modules: []string{"ip_vs_rr"}})
	return farmOf(s)
}

func farmOf(s *site) *farm { return &farm{s, filepath.Join(filepath.Dir(s.bin.Saru), "checkd")} }

func (f *farm) check(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *farm) on(n *lab.Node, argv ...string) string {
	f.t.Helper()
	out, err := n.Run(f.t.Context(), argv...)
	f.check(err)
	return out
}

// file writes a file for all directors, and returns its path.
func (f *farm) file(name, text string) string {
	path := filepath.Join(f.dir, name)
	f.check(os.WriteFile(path, []byte(text), 0o600))
	return path
}

// clusterSection makes all directors share their checks.
func (f *farm) clusterSection() string {
	var peers []netip.Addr
	for _, d := range f.lab.Directors {
		peers = append(peers, d.Addr)
	}
	list, err := json.Marshal(peers)
	f.check(err)
	return fmt.Sprintf("\n[cluster]\npeers = %s\nkey_file = %q\n", list, filepath.Join(f.dir, "key"))
}

// startChecker runs checkd, ldirectord or keepalived in the foreground. Each node has its
// own /run, so sockets and pid files keep their default places.
func (f *farm) startChecker(d *lab.Director, name, config string) *lab.Process {
	p, err := d.Start(f.t.Context(), name, map[string][]string{
		"checkd":     {f.checkd, "--config", config, "--log_facility", "-"},
		"ldirectord": {"ldirectord", config, "start"},
		"keepalived": {"keepalived", "--dont-fork", "--log-console", "--no-syslog", "--use-file", config},
	}[name], lab.Options{})
	f.check(err)
	f.running[d.Name+" "+name] = p
	return p
}

// says waits until a director's "checkd status" contains a text.
func (f *farm) says(d *lab.Director, text string) {
	f.t.Helper()
	f.eventually(d.Name+" says "+text, func() error {
		var st api.Status
		var out strings.Builder
		socket := fmt.Sprintf("/proc/%d/root%s", f.running[d.Name+" checkd"].Pid(), api.DefaultSocket)
		if err := errors.Join(control.NewClient(socket).Get(f.t.Context(), "/status?brief=1", &st), st.Print(&out)); err != nil || strings.Contains(out.String(), text) {
			return err
		}
		return errors.New(out.String())
	})
}

// dialIPVS returns a client that must be closed before its director loses power.
func (f *farm) dialIPVS(d *lab.Director) (c *ipvs.Client) {
	f.check(d.Do(func() (err error) { c, err = ipvs.Dial(); return err }))
	return c
}

// weights returns those of a TCP service of the VIP in the order of the servers, as "[1 0 1]".
func (f *farm) weights(c *ipvs.Client, port uint16) string {
	dests, err := c.Dests(ipvs.Service{Family: unix.AF_INET, Protocol: unix.IPPROTO_TCP, Addr: netip.AddrPortFrom(f.lab.Topology.VIP, port)})
	f.check(err)
	slices.SortFunc(dests, func(a, b ipvs.Dest) int { return a.Addr.Compare(b.Addr) })
	var weights []uint32
	for _, d := range dests {
		weights = append(weights, d.Weight)
	}
	return fmt.Sprint(weights)
}

// decided waits until every director that has power has these weights.
func (f *farm) decided(port uint16, want string) {
	f.t.Helper()
	for _, d := range f.lab.Directors {
		if !d.Running() {
			continue
		}
		c := f.dialIPVS(d)
		defer c.Close()
		f.eventually(d.Name+" has the weights "+want, func() error {
			if got := f.weights(c, port); got != want {
				return errors.New(got)
			}
			return nil
		})
	}
}

// serve has each real server echo at talkPort, and answer with its name by nginx at port 80.
func (f *farm) serve() {
	f.serveEcho(talkPort)
	f.serveFiles(func(server, folder string) error {
		return os.WriteFile(filepath.Join(folder, "index.html"), []byte(server), 0o644)
	}, 80)
}

// signalNginx signals the master and the worker on a real server.
func (f *farm) signalNginx(server string, s unix.Signal) {
	text, err := os.ReadFile(filepath.Join(f.dir, "nginx-"+server, "pid"))
	f.check(err)
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	f.check(err)
	f.check(unix.Kill(-pid, s))
}

// servedBy asserts that 40 new connections all succeed, and reach exactly these servers.
func (f *farm) servedBy(want ...string) {
	f.t.Helper()
	var got []string
	for range 40 {
		f.check(f.lab.Clients[0].Do(func() error {
			c, err := net.DialTimeout("tcp4", netip.AddrPortFrom(f.lab.Topology.VIP, 80).String(), silence)
			if err != nil {
				return err
			}
			defer c.Close()
			c.SetDeadline(time.Now().Add(silence))
			fmt.Fprint(c, "GET /\r\n") // HTTP/0.9: the answer is the bare page
			name, err := io.ReadAll(c)
			got = append(got, string(name))
			return err
		}))
	}
	if slices.Sort(got); !slices.Equal(slices.Compact(slices.Clone(got)), want) {
		f.t.Fatalf("served by %q, want %q", got, want)
	}
}
