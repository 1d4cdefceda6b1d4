package membership

import (
	"testing"

	"saru/test/released"
)

// Directors of this version and of each release are one cluster.
func TestClusterWorksWithNodesOfOlderReleases(t *testing.T) {
	released.RunMixedVersionTest(t, "sim,released")
}
