package api

import (
	"testing"

	"saru/internal/config"
)

func TestResolveMemberByNameOrAddress(t *testing.T) {
	members := []MemberStatus{{Name: "d1"}, {Name: "d1.old"}, {Name: "d2.example", Addr: "10.9.0.3"}, {Name: "lb.a"}, {Name: "lb.b"}, {Name: "d3@10.9.0.4"}}
	for typed, want := range map[string]string{
		"d1": "d1", "d3": "d3@10.9.0.4", "D2.Example": "d2.example", "d2": "d2.example", "10.9.0.3": "d2.example",
		// An unset variable in a script must not drain this director.
		"lb": "", "d": "", "": "",
	} {
		if got, err := ResolveMember(members, typed); got != want || (config.ExitStatus(err) == 2) != (want == "") {
			t.Errorf("%q: %q, %v; want %q", typed, got, err, want)
		}
	}
}
