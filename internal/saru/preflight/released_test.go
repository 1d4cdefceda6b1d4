package preflight

import (
	"testing"

	"saru/test/lib/released"
)

// 'saru check' on d1 sent this frame, for the checks on other directors.
func TestReleasedFloodTestFrameNamesItsSender(t *testing.T) {
	if got := senderOfPayload(released.OpenDatagrams(t, released.Newest.Version+"/checks", floodTestKeyPurpose)[0]); got != `"d1"` {
		t.Errorf("the sender is taken for %s", got)
	}
}
