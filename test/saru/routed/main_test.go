package routed

import (
	"os"
	"testing"

	"saru/test/saru/sarulab"
)

func TestMain(m *testing.M) { os.Exit(sarulab.Main(m)) }
