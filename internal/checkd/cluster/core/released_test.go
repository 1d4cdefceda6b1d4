package core

import (
	"testing"

	"saru/test/released"
)

func TestBesideTheReleasedVersion(t *testing.T) { released.RunMixedVersionTest(t, "released") }
