package bpf

import "testing"

// Clients wait while the kernel verifies a program, and a firewall's reload is an everyday event.
func TestResetAfterFlushedRulesetLoadsNoProgram(t *testing.T) {
	h := newHost(t)
	f, err := h.open("lan0", 1, Options{})
	must(t, err)
	attachment := f.attachmentByInterface["lan0"]
	tcxID, clsactID := attachment.tcx.programID, attachment.clsactID

	h.sh("nft flush ruleset")
	h.do(f.Reset)
	if attachment.tcx.programID != tcxID || attachment.clsactID != clsactID {
		t.Error("Reset has replaced a program that was intact")
	}
	must(t, f.Apply(allBucketsOpen))
	if isIntact, err := f.Verify(); !isIntact {
		t.Errorf("the filter is not intact after Reset (%v)", err)
	}
}
