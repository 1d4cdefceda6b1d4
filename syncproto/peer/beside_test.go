package peer

import (
	"testing"

	"saru/test/released"
)

// Nodes of this version and of each release are one cluster.
func TestBesideTheReleasedVersion(t *testing.T) { released.Beside(t, "released") }
