// Package sysctl reads and writes kernel settings, and keeps their original values in a
// file, so that the next start can restore them after a crash.
//
// A key is a path below /proc/sys, such as "net/ipv4/conf/all/arp_ignore". Keys below
// "net" belong to the network namespace of the calling thread.
package sysctl

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"syscall"
)

// IPVS is the beginning of the keys of IPVS. They are missing until its module is loaded.
const IPVS = "net/ipv4/vs/"

// IPVSConntrack makes IPVS leave its new connections to connection tracking.
const IPVSConntrack = IPVS + "conntrack"

// hostPrefix is where a container can have a writable /proc/sys/net. Runtimes make /proc/sys
// read-only and refuse mounts below it. Lifting that altogether would also open
// kernel.core_pattern, which names a program that the host runs as root.
const hostPrefix = "/host"

// NonlocalBindKey returns the key that lets programs bind to an absent address of a's family.
func NonlocalBindKey(a netip.Addr) string {
	if a.Is4() {
		return "net/ipv4/ip_nonlocal_bind"
	}
	return "net/ipv6/ip_nonlocal_bind"
}

// Path returns the file of a key.
func Path(key string) string { return "/proc/sys/" + key }

// Read returns the value of a key, without surrounding white space. The error is
// fs.ErrNotExist if the kernel lacks the key.
func Read(key string) (string, error) {
	// The daemons poll sysctls, and os.ReadFile takes three times as many system calls.
	path := Path(key)
	fd, err := syscall.Open(path, syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	if err != nil {
		return "", &os.PathError{Op: "open", Path: path, Err: err}
	}
	defer syscall.Close(fd)
	var short [128]byte
	n, err := syscall.Read(fd, short[:])
	if err == nil && n < len(short) {
		return strings.TrimSpace(string(short[:n])), nil
	}
	whole, err := os.ReadFile(path)
	return strings.TrimSpace(string(whole)), err
}

// ReadAll returns the present values of the keys of wanted.
func ReadAll(wanted map[string]string) (map[string]string, error) {
	found := map[string]string{}
	for key := range wanted {
		value, err := Read(key)
		if err != nil {
			return nil, err
		}
		found[key] = value
	}
	return found, nil
}

// Value is like Read, but returns "" for a key that cannot be read.
func Value(key string) string {
	value, _ := Read(key)
	return value
}

// IsOn reports whether a key can be read, and is not 0.
func IsOn(key string) bool {
	value, err := Read(key)
	return err == nil && value != "0"
}

// IsOff reports whether a key can be read, and is 0.
func IsOff(key string) bool { return Value(key) == "0" }

// Write sets the value of a key. The error is fs.ErrNotExist if the kernel lacks the key.
func Write(key, value string) error {
	line := []byte(value + "\n")
	err := os.WriteFile(Path(key), line, 0o644)
	if !errors.Is(err, syscall.EROFS) {
		return err
	}
	if _, statErr := os.Stat(hostPrefix + Path(key)); statErr != nil {
		return fmt.Errorf("%w; in a container, mount the host's /proc/sys/net at %s", err, hostPrefix+Path("net"))
	}
	return os.WriteFile(hostPrefix+Path(key), line, 0o644)
}

// NetNamespaceID identifies the network namespace of the calling thread, within one boot.
func NetNamespaceID() (string, error) { return os.Readlink("/proc/thread-self/ns/net") }
