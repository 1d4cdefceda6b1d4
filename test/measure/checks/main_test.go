package checks

import (
	"context"
	"log"
	"log/slog"
	"os"
	"testing"

	"saru/internal/checkd"
	"saru/internal/checkd/loader"
	"saru/test/fixture/writertest"
)

// withoutIPVS as the first argument makes the test's binary a checkd that keeps its table
// in memory. A machine without IPVS can then measure on its real processor.
const withoutIPVS = "checkd-without-ipvs"

func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == withoutIPVS {
		o := checkd.Options{Config: os.Args[2], Loader: loader.Loader{Files: loader.Disk{}}, Kernel: new(writertest.Kernel)}
		log.Fatal(checkd.Run(context.Background(), slog.Default(), o))
	}
	m.Run()
}
