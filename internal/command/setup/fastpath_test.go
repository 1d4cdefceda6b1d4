package setup

import (
	"strings"
	"testing"
)

func TestFastPathIsWrittenOnlyOnRequest(t *testing.T) {
	servers := ListFlag{"10.9.0.21"}
	for name, c := range map[string]struct {
		r             Request
		line, refusal string
	}{
		"default":       {r: Request{Servers: servers}},
		"off":           {r: Request{Servers: servers, FastPath: "off"}},
		"auto":          {r: Request{Servers: servers, FastPath: "tc"}, line: ` = "tc"`},
		"routed":        {r: Request{Servers: servers, FastPath: "xdp", IsRouted: true}, line: ` = "xdp"`},
		"unknown value": {r: Request{Servers: servers, FastPath: "on"}, refusal: "use tc, xdp or off"},
		"local servers": {r: Request{Target: "local", FastPath: "tc"}, refusal: "leave the flag out"},
	} {
		c.r.VirtualAddrs = ListFlag{"10.9.0.100:80"}
		c.r.Peers = ListFlag{"10.9.0.2", "10.9.0.3"}
		files, _, err := GenerateFiles(t.Context(), newMachine(nil), c.r, nil, "/etc/saru")
		if (err != nil) != (c.refusal != "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("%s: %v, want %q", name, err, c.refusal)
		}
		_, rest, _ := strings.Cut(string(files[saruFileName]), "fast_path")
		if line, _, _ := strings.Cut(rest, "\n"); line != c.line {
			t.Errorf("%s: fast_path is followed by %q, want %q", name, line, c.line)
		}
	}
}
