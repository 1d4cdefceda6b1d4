package testnet

import (
	"os"
	"os/exec"
	"testing"
)

// RunInOwnNamespace is for tests of code that starts goroutines, which use the namespace of their process.
// It runs the test again in a process with a new namespace, where only the loopback is up, and
// reports whether the caller is that process. Otherwise the test is over.
func RunInOwnNamespace(t *testing.T) bool {
	t.Helper()
	const isolated = "TESTNET_ISOLATED"
	if os.Getenv(isolated) == t.Name() {
		return true
	}
	t.Parallel()
	ns := NewNamespace(t)
	LinkUp(t, Handle(t, ns), "lo")
	child := exec.Command("/proc/self/exe", "-test.run=^"+t.Name()+"$")
	child.Env, child.Stdout, child.Stderr = append(os.Environ(), isolated+"="+t.Name()), t.Output(), t.Output()
	if err := Within(ns, child.Run); err != nil {
		t.Error(err)
	}
	return false
}
