package inherit

import (
	"fmt"
	"testing"

	"saru/test/released"
)

// The saru of a release has left this file, which a newer syncd or checkd reads.
func TestReleasedWitnessFileIsRead(t *testing.T) {
	released.Since(released.V030).ForEach(t, func(t *testing.T, r released.Release) {
		if got := fmt.Sprint(ReadWitnesses(WitnessFile("testdata/released/" + r.Version + "/saru.sock"))); got != "[192.168.6.4]" {
			t.Errorf("the witnesses are %s", got)
		}
	})
}
