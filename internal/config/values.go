package config

import (
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"time"
)

// A Duration is a time.Duration written like "300ms". A bare number means nanoseconds.
// Small numbers are errors, since the unit was probably forgotten.
type Duration time.Duration

// minDuration is the smallest valid Duration above 0.
const minDuration = time.Millisecond

// A durationError is text that could not be parsed as a Duration.
type durationError string

func (e durationError) Error() string {
	return fmt.Sprintf("%q is not a duration such as \"300ms\"", string(e))
}

// UnmarshalText accepts the syntax of time.ParseDuration.
func (d *Duration) UnmarshalText(b []byte) error {
	v, err := time.ParseDuration(string(b))
	if err != nil {
		return durationError(b)
	}
	if v != 0 && v.Abs() < minDuration {
		return fmt.Errorf("%q is too short; no key takes less than %v", b, minDuration)
	}
	*d = Duration(v)
	return nil
}

// MarshalText is the inverse of UnmarshalText.
func (d Duration) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

func (d Duration) String() string { return d.Std().String() }

// Std returns d as the standard library's type.
func (d Duration) Std() time.Duration { return time.Duration(d) }

// CheckName validates a name that other nodes print. The name may have at most maxLen
// characters.
func CheckName(key, name string, maxLen int) error {
	unprintable := strings.ContainsFunc(name, func(c rune) bool { return c <= ' ' || c > '~' })
	if name == "" || len(name) > maxLen || unprintable {
		return Invalidf("%s = %q: use 1 to %d printable ASCII characters without spaces", key, name, maxLen)
	}
	return nil
}

// maxSocketPathLen is less than the 108 bytes of a socket's address (unix(7)), so that a number
// can be appended.
const maxSocketPathLen = 100

// CheckSocketPath validates a socket's path.
func CheckSocketPath(key, path string) error {
	if !filepath.IsAbs(path) || len(path) > maxSocketPathLen {
		return Invalidf("%s = %q: use an absolute path of at most %d characters", key, path, maxSocketPathLen)
	}
	return nil
}

// LookupInterface returns the network interface with the given name, which is the value of
// key. If there is none, the error is one of NotReadyf and lists the existing interfaces.
func LookupInterface(key, name string) (*net.Interface, error) {
	ifi, err := net.InterfaceByName(name)
	if err == nil {
		return ifi, nil
	}
	all, lerr := net.Interfaces()
	if lerr != nil {
		return nil, fmt.Errorf("list interfaces: %w", lerr)
	}
	var names []string
	for _, i := range all {
		names = append(names, i.Name)
	}
	return nil, NotReadyf("%s = %q: no such interface; there are %s", key, name, strings.Join(names, ", "))
}
