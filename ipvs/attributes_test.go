package ipvs

import (
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"
)

func FuzzDest(f *testing.F) {
	want := Dest{Addr: netip.MustParseAddrPort("[2001:db8::1]:80"), Forward: 2, Weight: 3, Upper: 5, Lower: 4, Tunnel: Tunnel{TunnelGUE, 6080, TunnelChecksum}}
	whole := want.append(nil)
	var got Dest
	if n := testing.AllocsPerRun(10, func() { got, _ = decodeDest(whole, unix.AF_INET) }); n > 0 || got != want {
		f.Errorf("got %+v with %v allocations", got, n)
	}
	f.Add(whole)
	f.Add(whole[:len(whole)-5])
	f.Fuzz(func(t *testing.T, message []byte) {
		d, err := decodeDest(message, unix.AF_INET)
		if err != nil || !d.Addr.IsValid() {
			return
		}
		d.Active, d.Inactive, d.Persisted = 0, 0, 0
		if again, err := decodeDest(d.append(nil), unix.AF_INET); again != d || err != nil {
			t.Errorf("%+v became %+v, %v", d, again, err)
		}
	})
}
