package firstpacket

import "testing"

const (
	syn4 = `45000028 00000000 4006 0000 0a010001 0a090064  9c40 0050 00000000 00000000 5002 0000 00000000`
	syn6 = `60000000 0014 06 40 20010db8000000000000000000000001 20010db8000000000000000000000002  9c40 01bb`
)

func TestEndpointsAreReadFromTCPSegmentsOnly(t *testing.T) {
	for packet, want := range map[string]string{
		syn4: "10.1.0.1:40000 10.9.0.100:80",
		syn6: "[2001:db8::1]:40000 [2001:db8::2]:443",
		`46000028 00000000 4006 0000 0a010001 0a090064 01010101  9c40 0050`: "10.1.0.1:40000 10.9.0.100:80", // with options
		`45000028 00000000 4011 0000 0a010001 0a090064  9c40 0050`:          "",                             // UDP
		`45000028 00000000 4006 0000 0a010001 0a090064  9c40`:               "",
	} {
		got := ""
		if from, to, ok := parseEndpoints(unhex(t, packet)); ok {
			got = from.String() + " " + to.String()
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", packet, got, want)
		}
	}
}

func FuzzParseEndpoints(f *testing.F) {
	f.Add(unhex(f, syn4))
	f.Add(unhex(f, syn6))
	f.Fuzz(func(t *testing.T, b []byte) {
		if from, to, ok := parseEndpoints(b); ok && (!from.IsValid() || from.Addr().BitLen() != to.Addr().BitLen()) {
			t.Fatalf("%v to %v", from, to)
		}
	})
}
