package core

import (
	"testing"

	"saru/internal/released"
)

func TestBesideTheReleasedVersion(t *testing.T) { released.Beside(t, "released") }
