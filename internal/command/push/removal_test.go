package push

import (
	"strings"
	"testing"

	"saru/internal/saru/api"
)

func TestOnlyRemovalOfReadyDirectorIsRefused(t *testing.T) {
	before := []string{"10.9.0.2", "10.9.0.3", "10.9.0.4"}
	running := []string{"10.9.0.2", "10.9.0.3", "10.9.0.14"}
	for _, c := range []struct{ after, role, state, want string }{
		{"10.9.0.2 10.9.0.3", "director", "ready", "10.9.0.4"},
		{"10.9.0.2 10.9.0.3", "director", "draining", ""},
		{"10.9.0.2 10.9.0.3", "witness", "ready", ""},
		{"10.9.0.2 10.9.0.4:7946", "director", "ready", ""},
		{"10.9.0.2 10.9.0.3 10.9.0.14", "director", "ready", ""},
		{"10.9.0.2 10.9.0.3 10.9.0.5", "director", "ready", "10.9.0.4"},
	} {
		members := []api.MemberStatus{{Addr: "10.9.0.4:7947", Role: c.role, State: c.state}}
		if got := findRemovedReadyDirector(before, strings.Fields(c.after), running, members); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
