package prober

import (
	"testing"

	"saru/membership"
)

func TestOnlyPoorLinksThatProbesPassCount(t *testing.T) {
	for name, c := range map[string]struct {
		members []membership.MemberInfo
		want    bool
	}{
		"none":              {[]membership.MemberInfo{{}, {Open: 256}}, false},
		"the prober's":      {[]membership.MemberInfo{{HasPoorLink: true}, {Open: 256}}, true},
		"the owner's":       {[]membership.MemberInfo{{}, {Open: 256, HasPoorLink: true}}, true},
		"another standby's": {[]membership.MemberInfo{{}, {Open: 256}, {HasPoorLink: true}}, false},
	} {
		if got := doProbesPassPoorLink(c.members); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}
