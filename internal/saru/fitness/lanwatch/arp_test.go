package lanwatch

import (
	"testing"

	"saru/membership"
)

func TestARPIsCheckedUnlessAProgramMovesTheAddressWithoutBroadcasts(t *testing.T) {
	for name, c := range map[string]struct {
		isSingle, hasFrames, hasProgram bool
		want                            string
	}{
		"a cloud":                   {isSingle: true, hasProgram: true},
		"a cloud without a program": {isSingle: true, want: "the owner d1"},
		"a LAN":                     {isSingle: true, hasFrames: true, hasProgram: true, want: "the owner d1"},
		"another mode":              {hasProgram: true, want: "the master d1"},
	} {
		w := Watcher{IsSingleMode: c.isSingle, HasOwnerProgram: func() bool { return c.hasProgram }}
		owner := membership.MemberInfo{Name: "d1", Open: 1, Heard: true, WasHeardInFrames: c.hasFrames}
		if got := w.describeARPResponder(&membership.Snapshot{Master: "d1", Members: []membership.MemberInfo{{}, owner}}); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestARPIsNotCheckedAtOwnerThatDoesNotHearThisNode(t *testing.T) {
	w := Watcher{IsSingleMode: true}
	owner := membership.MemberInfo{Name: "d1", Open: 1, Heard: true, WasHeardInFrames: true, MissesThisNode: true}
	if got := w.describeARPResponder(&membership.Snapshot{Members: []membership.MemberInfo{{}, owner}}); got != "" {
		t.Errorf("%s is expected to answer", got)
	}
}
