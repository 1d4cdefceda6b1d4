package services

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"saru/ipvs"
)

// A weightedIPVS has one real server for each service, and counts the requests.
type weightedIPVS struct {
	listedIPVS
	quiescedPort uint16
	requests     int
}

func (w *weightedIPVS) Dests(s ipvs.Service) ([]ipvs.Dest, error) {
	if w.requests++; s.Addr.Port() == w.quiescedPort {
		return []ipvs.Dest{{}}, nil
	}
	return []ipvs.Dest{{Weight: 1}}, nil
}

func TestServiceWithoutServersIsFoundWithBoundedWork(t *testing.T) {
	for _, size := range []uint16{2, 2000} {
		kernel := &weightedIPVS{quiescedPort: 2}
		for port := range size {
			kernel.services = append(kernel.services, ipvs.Service{Protocol: unix.IPPROTO_UDP, Addr: netip.AddrPortFrom(netip.MustParseAddr("10.9.0.100"), port+1)})
		}
		scanner := emptyServiceScanner{Lister: Lister{ipvs: kernel}}
		scan := func() []string {
			kernel.requests = 0
			empty, err := scanner.scan(kernel.services)
			if err != nil || kernel.requests > maxRowsPerScan {
				t.Fatalf("%d requests: %v", kernel.requests, err)
			}
			return empty
		}
		if empty := scan(); empty != nil {
			t.Errorf("a service that may just have been added is reported: %q", empty)
		}
		for range 10 {
			if empty := scan(); !slices.Equal(empty, []string{"udp 10.9.0.100:2"}) {
				t.Fatalf("of %d services, %q are empty", size, empty)
			}
		}
		if kernel.quiescedPort = 0; scan() != nil {
			t.Errorf("of %d services, one stays empty although it has a server", size)
		}
	}
}

func TestDirectorWithCheckdIsNotToldToStartKeepalived(t *testing.T) {
	for _, r := range []Readiness{NoServices, NoRealServers} {
		if text := r.Fault(true).Text(); !strings.HasPrefix(text, "waiting for checkd's first checks") || strings.Contains(text, "keepalived") {
			t.Error(text)
		}
	}
}
