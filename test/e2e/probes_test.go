package e2e

import (
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"saru/internal/control"
	"saru/internal/saru/api"
	"saru/test/lab"
	"saru/test/need"
)

// Directors try each other through IPVS, by every forwarding method, and leave nothing
// in the mirror. The others serve the clients of one that has lost its
// services, until it has them again.
func TestDirectorsTryEachOtherThroughIPVS(t *testing.T) {
	need.Long(t)
	topology := lab.Topology{Name: "probes", Directors: 2, RealServers: 2, Gateway: inside, Services: []lab.Service{
		{Proto: "tcp", Port: 80}, {Proto: "tcp", Port: 81, Forward: lab.IPIP}, {Proto: "tcp", Port: 82, Forward: lab.Masq},
	}}
	s := newSite(t, topology, setup{share: insideShare})
	accepted := s.listen(80, 81, 82)
	s.whole()
	s.answered("answered", s.lab.Directors...)
	s.eventually("each service is probed twice in a row without a failure", s.probedWell(6))
	s.traceless(accepted)
	bad, saved := s.lab.Directors[1], filepath.Join(s.dir, "services")
	ipvs := func(command string) {
		t.Helper()
		if out, err := bad.Run(t.Context(), "sh", "-c", command); err != nil {
			t.Fatalf("%s: %v: %s", command, err, out)
		}
	}
	ipvs("ipvsadm -Sn >" + saved + " && ipvsadm -C")
	s.off[bad.Name] = true
	s.whole()
	ipvs("ipvsadm -R <" + saved)
	delete(s.off, bad.Name)
	s.whole()
	s.answered("answered", s.lab.Directors...)
	s.traceless(accepted) // clients' half-open connections would have moved with the buckets
}

// probedWell is for eventually: so many handshakes of the first director in a row are accepted.
func (s *site) probedWell(handshakes uint64) func() error {
	var since map[string]uint64
	return func() error {
		now := s.status(s.lab.Directors[0]).Probes
		if now["silence"]+now["declined"] != since["silence"]+since["declined"] {
			since = now
		}
		if now["accepted"] < since["accepted"]+handshakes {
			return fmt.Errorf("probes: %v", now)
		}
		return nil
	}
}

// listen has each real server accept connections to some ports, and counts them.
func (s *site) listen(ports ...uint16) (accepted *atomic.Int64) {
	s.t.Helper()
	accepted = &atomic.Int64{}
	for _, r := range s.lab.RealServers {
		for _, port := range ports {
			var l net.Listener
			if err := r.Do(func() (err error) { l, err = net.Listen("tcp", fmt.Sprintf(":%d", port)); return err }); err != nil {
				s.t.Fatal(err)
			}
			s.beside(func() { l.Close() }, func() {
				for {
					c, err := l.Accept()
					if err != nil {
						return
					}
					accepted.Add(1)
					c.Close()
				}
			})
		}
	}
	return accepted
}

// answered waits until all serving directors say so of clients through some.
func (s *site) answered(seen string, through ...*lab.Director) {
	s.t.Helper()
	began := time.Now()
	s.eventually("clients are "+seen, func() error {
		for _, d := range s.serving() {
			var st api.Status
			if err := control.NewClient(s.socket(d, "saru")).Get(s.t.Context(), "/status", &st); err != nil {
				return err
			}
			for _, m := range st.Members {
				asked := slices.ContainsFunc(through, func(o *lab.Director) bool { return o.Name == m.Name })
				if asked && (m.Clients.View != seen || m.Clients.Fails != (seen != "answered")) {
					return fmt.Errorf("%s says of %s: %+v", d.Name, m.Name, m.Clients)
				}
			}
		}
		return nil
	})
	s.t.Logf("clients are %s after %v", seen, time.Since(began).Round(time.Second))
}

// traceless checks that directors' attempts are no connections: neither at real
// servers, nor in IPVS, where they stay half open or closed. A director has its own probes
// only if they were mirrored.
func (s *site) traceless(accepted *atomic.Int64) {
	s.t.Helper()
	if n := accepted.Load(); n > 0 {
		s.t.Errorf("real servers accepted %d connections, and no client is there", n)
	}
	entries := 0
	for _, d := range s.lab.Directors {
		table, err := d.ConnTable()
		if err != nil {
			s.t.Fatal(err)
		}
		for _, c := range table {
			if c.Proto != "TCP" {
				continue // syncd's own
			}
			if entries++; c.State != "SYN_RECV" && c.State != "CLOSE" || c.Client.Addr() == d.Addr || c.Expires > time.Minute {
				s.t.Errorf("%s has %+v", d.Name, c)
			}
		}
	}
	s.t.Logf("%d half-open entries; %v", entries, s.status(s.lab.Directors[0]).Probes)
}
