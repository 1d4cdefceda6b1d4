package core

import (
	"testing"

	"saru/test/released"
)

func TestClusterWorksWithNodesOfOlderReleases(t *testing.T) {
	released.RunMixedVersionTest(t, "released")
}
