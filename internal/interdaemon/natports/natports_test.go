package natports

import (
	"errors"
	"net/netip"
	"os"
	"slices"
	"testing"

	"saru/ipvs"
)

func TestPortsOfSeveralCheckdProcessesAreMerged(t *testing.T) {
	web, mark := ipvs.Service{Family: 2, Protocol: 6, Addr: netip.MustParseAddrPort("10.0.0.1:80")}, ipvs.Service{Family: 10, FWMark: 5}
	dir, first, second := t.TempDir(), Ports{}, Ports{}
	first.Add(web, 8081)
	first.Add(web, 8080)
	first.Add(web, 8081)
	second.Add(mark, 0)
	damaged := os.WriteFile(FilePath(dir, "c"), []byte(`[{"family":10,"mark":5,"ports":[7]},`), 0o600)
	if err := errors.Join(Write(FilePath(dir, "a"), first), Write(FilePath(dir, "b"), second), damaged); err != nil {
		t.Fatal(err)
	}
	web.Scheduler = "rr" // Only the address or the mark identifies a service.
	if got := Read(dir); !slices.Equal(got.ForService(web), []uint16{8080, 8081}) || !slices.Equal(got.ForService(mark), []uint16{0}) {
		t.Errorf("read %v", got)
	}
	if err := errors.Join(Write(FilePath(dir, "a"), nil), Write(FilePath(dir, "a"), nil)); err != nil || len(Read(dir)) != 1 {
		t.Errorf("after the last NAT server has gone: %v, %v", Read(dir), err)
	}
}

func FuzzRead(f *testing.F) {
	f.Add([]byte(`[{"family":2,"protocol":6,"address":"10.0.0.1:80","ports":[9,8,9]}]`))
	f.Fuzz(func(t *testing.T, text []byte) {
		dir := t.TempDir()
		if err := os.WriteFile(FilePath(dir, ""), text, 0o600); err != nil {
			t.Fatal(err)
		}
		for _, ports := range Read(dir) {
			if !slices.IsSorted(ports) {
				t.Errorf("ports %v", ports)
			}
		}
	})
}
