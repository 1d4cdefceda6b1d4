package core

import (
	"testing"

	"saru/test/lib/released"
)

func TestClusterWorksWithReleasedNodes(t *testing.T) {
	released.RunMixedVersionTest(t, "released")
}
