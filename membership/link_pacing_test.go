package membership

import (
	"testing"
	"time"
)

func TestOtherSharesRepliesReplaceRoutineLinkChecks(t *testing.T) {
	w, owner, _ := pairWithRouter(t, 1)
	for i := range 30 {
		if i == 10 {
			owner.linkChecks = 0
		}
		owner.input(owner.run, func() { owner.linkCore().NoteLinkReply(owner.localTime()) })
		w.run(w.now + 500*time.Millisecond)
	}
	if owner.linkChecks > 0 {
		t.Errorf("%d requests beside another share's", owner.linkChecks)
	}
	w.run(w.now + time.Second)
	if owner.linkChecks == 0 {
		t.Error("no request after the other share has stopped")
	}
}
