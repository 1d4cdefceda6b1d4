package prober

import (
	"fmt"
	"testing"

	"saru/test/released"
)

// A director of 0.2.0 sent these letters while a firewall blocked its peer's gossip.
func TestReleasedLetters(t *testing.T) {
	var all []string
	for i, plain := range released.Opened(t, "0.2.0/letters", courierPurpose) {
		box := mailbox{share: 1, self: "d2", last: map[string]letter{}}
		box.take(0, plain, map[string]*held{"d1": {}})
		all = append(all, released.Values(fmt.Sprint(i+1), box.last["d1"])...)
	}
	released.Keep(t, "0.2.0/contents", all)
}
