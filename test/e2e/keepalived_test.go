package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"saru/test/lab"
)

// runKeepalived starts keepalived on a director, or reloads it. Its
// configuration is head, and the service at talkPort.
func (s *site) runKeepalived(d *lab.Director, head string) {
	s.t.Helper()
	var conf strings.Builder
	conf.WriteString(head)
	fmt.Fprintf(&conf, "virtual_server %v %d {\n lb_algo rr\n lb_kind DR\n protocol TCP\n", s.lab.Topology.VIP, talkPort)
	for _, r := range s.lab.RealServers {
		fmt.Fprintf(&conf, " real_server %v %d {\n weight 1\n }\n", r.Addr, talkPort)
	}
	conf.WriteString("}\n")
	path := filepath.Join(d.Dir, "keepalived.conf")
	if err := os.WriteFile(path, []byte(conf.String()), 0o600); err != nil {
		s.t.Fatal(err)
	}
	if p := s.running[d.Name+" keepalived"]; p != nil {
		if err := unix.Kill(p.Pid(), unix.SIGHUP); err != nil {
			s.t.Fatal(err)
		}
		return
	}
	pid := func(what string) string { return filepath.Join(d.Dir, what+".pid") }
	p, err := d.Start(s.t.Context(), "keepalived", []string{
		"keepalived", "--dont-fork", "--log-console", "--use-file", path,
		"--pid", pid("main"), "--vrrp_pid", pid("vrrp"), "--checkers_pid", pid("checkers"),
	}, lab.Options{})
	if err != nil {
		s.t.Fatal(err)
	}
	s.running[d.Name+" keepalived"] = p
}
