package syncdtest

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"saru/internal/testnet"
)

const moduleName = "ip_vs_user_sync"

// moduleFile returns where kmod/check.sh leaves the module for the lab's kernel.
func moduleFile() string {
	root, _ := os.Getwd()
	for ; root != filepath.Dir(root); root = filepath.Dir(root) {
		if _, err := os.Stat(filepath.Join(root, "go.mod")); err == nil {
			break
		}
	}
	return filepath.Join(root, ".cache", "kmod", os.Getenv("SARU_LAB_KERNEL"), moduleName+".ko")
}

// ModuleBuilt reports whether this is a lab guest with a module for its kernel.
func ModuleBuilt() bool {
	_, err := os.Stat(moduleFile())
	return err == nil && os.Getenv("SARU_LAB_KERNEL") != ""
}

// LoadModule loads the real module, or skips the test if it is not built.
func LoadModule(t *testing.T) {
	t.Helper()
	if !ModuleBuilt() {
		t.Skip("no module for this kernel: 'make kmod' builds it, for Linux 6.1 to 6.12 only")
	}
	image, err := os.ReadFile(moduleFile())
	Must(t, err)
	if err := unix.InitModule(image, ""); err != nil {
		t.Fatalf("load the module: %v", err)
	}
}

// UnloadModule unloads the module as soon as nothing uses it.
func UnloadModule(t *testing.T) {
	t.Helper()
	testnet.Await(t, "module unloaded", func() bool {
		err := unix.DeleteModule(moduleName, unix.O_NONBLOCK)
		return err == nil || errors.Is(err, unix.ENOENT)
	})
}
