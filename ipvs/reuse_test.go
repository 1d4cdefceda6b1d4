package ipvs

import (
	"context"
	"sync"
	"syscall"
	"testing"
	"time"
)

// The operator's conn_reuse_mode comes back however a pin ends, and a later change of it
// is left alone.
func TestConnReuseModeIsRestoredAfterPinServers(t *testing.T) {
	if !inNewNamespace(t) {
		return
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	expect := func(when, want string) {
		t.Helper()
		eventually(t, sysctlConnReuseMode+" is "+want+" "+when, func() bool {
			got, _ := readSysctl(sysctlConnReuseMode)
			return got == want
		})
	}
	must(addLocalService())
	must(writeSysctl(sysctlConnReuseMode, "2"))
	cfg := testConfig(t)
	open := func(keep bool) *Tap {
		cfg.Keep = keep
		tap, err := OpenTap(testLog(t), cfg)
		must(err)
		return tap
	}

	crashed := open(true)
	must(crashed.disableConnReuseMode())
	must(crashed.disableConnReuseMode())
	must(crashed.Close())
	expect("after a crash", "0")

	tap := open(true)
	stop := runTap(t, tap)
	expect("after the next start", "2")
	must(tap.PinServers(t.Context()))
	expect("when the pin has run out", "2")

	var files syscall.Rlimit
	must(syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files))
	must(tap.PinServers(t.Context()))
	must(syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Max: files.Max}))
	// The shortage of descriptors lasts beyond the end of the pin.
	time.Sleep(pinDuration * 3 / 2)
	must(syscall.Setrlimit(syscall.RLIMIT_NOFILE, &files))
	expect("after a shortage of descriptors", "2")

	must(tap.PinServers(t.Context()))
	stop()
	expect("after a stop during a pin", "2")

	// The stop comes while the answer to the pin is being delivered.
	tap = open(false)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var serving sync.WaitGroup
	serving.Go(func() { tap.servePinRequests(ctx) })
	answer := make(chan error)
	tap.pinServersRequests <- answer
	cancel()
	must(<-answer)
	serving.Wait()
	expect("after a stop at the start of a pin", "2")
	must(tap.Close())

	must(writeSysctl(sysctlConnReuseMode, "1"))
	must(open(false).Close())
	expect("as the operator set it later", "1")
}
