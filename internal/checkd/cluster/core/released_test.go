package core

import (
	"testing"

	"saru/test/released"
)

func TestBesideTheReleasedVersion(t *testing.T) { released.Beside(t, "released") }
