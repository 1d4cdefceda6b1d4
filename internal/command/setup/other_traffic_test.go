package setup

import (
	"strings"
	"testing"
)

func TestOtherTrafficWorksOrIsNamed(t *testing.T) {
	nat := Request{Servers: ListFlag{"192.168.6.21"}, NATGateway: "192.168.6.1"}
	const forwards, ownCalls, onOwner = "port forwards", "only its own server", `= "owner"` + "\n"
	for name, c := range map[string]struct {
		request             Request
		mode, present, want string
		lacksARPFilter      bool
	}{
		"NAT on all":               {request: nat, want: forwards},
		"NAT on one":               {request: nat, mode: "single"},
		"direct routing":           {request: Request{Servers: ListFlag{"10.9.0.21"}}},
		"proxies on all":           {want: ownCalls},
		"a proxy on one":           {mode: "single", want: onOwner},
		"the same again":           {mode: "single", present: "\n[share]\nmode = 'single'\nlocal = 'owner'", want: onOwner},
		"an earlier file":          {mode: "single", present: "\n[share]\nmode = 'single'", want: ownCalls},
		"a kernel that is too old": {mode: "single", lacksARPFilter: true, want: ownCalls},
	} {
		r := c.request
		r.VirtualAddrs = ListFlag{"10.9.0.110:80"}
		r.Peers = ListFlag{"wendy"}
		r.Mode = c.mode
		m := newMachine(fakeDisk{"/saru.toml": c.present})
		m.canFilterARP = func() bool { return !c.lacksARPFilter }
		files, remarks, err := GenerateFiles(t.Context(), m, r, nil, "/")
		must(t, err)
		got := string(files[saruFileName]) + strings.Join(remarks, "; ")
		for _, text := range []string{forwards, ownCalls, onOwner} {
			if strings.Contains(got, text) != (text == c.want) {
				t.Errorf("%s: want only %q, and got\n%s", name, c.want, got)
			}
		}
	}
}
