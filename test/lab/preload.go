package lab

import (
	"io"
	"os"
	"os/exec"
	"sync"

	"saru/test/lab/guest"
)

// Preload makes a guest load the kernel modules that the daemons use, and read the
// given programs, before a test's deadlines run. Otherwise the first daemon waits
// for the machine's file system, which takes an emulator seconds, and during which
// a counted clock leaps ahead. Outside a guest it does nothing.
func Preload(programs ...string) error {
	if os.Getenv(guest.EnvGuest) == "" {
		return nil
	}
	loadModules()
	for _, program := range programs {
		f, err := os.Open(program)
		if err != nil {
			return err
		}
		_, err = io.Copy(io.Discard, f)
		f.Close()
		if err != nil {
			return err
		}
	}
	return nil
}

// loadModules ignores errors: not every kernel has every module, and a daemon that
// lacks one says so itself.
var loadModules = sync.OnceFunc(func() {
	_ = exec.Command("modprobe", "--all", "ip_vs_rr", "veth", "bridge", "nfnetlink_queue", "nft_queue", "nft_fib_inet").Run()
})
