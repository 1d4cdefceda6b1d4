package syncd

import (
	"os"
	"testing"

	"go.uber.org/goleak"

	"saru/test/lib/fixture/syncdtest"
)

var (
	tcp      = syncdtest.TCP
	must     = syncdtest.Must
	testKeys = syncdtest.Keys
)

const established = 1

func TestMain(m *testing.M) {
	if path := os.Getenv(envDirector); path != "" {
		os.Exit(runChild(path, runDirector))
	}
	if path := os.Getenv(envProcess); path != "" {
		os.Exit(runChild(path, runProcess))
	}
	if path := os.Getenv(envFakeKernel); path != "" {
		os.Exit(runChild(path, runOnFakeKernel))
	}
	goleak.VerifyTestMain(m)
}
