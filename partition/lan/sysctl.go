package lan

import (
	"errors"
	"fmt"
	"io/fs"
	"strconv"

	"saru/internal/sysctl"
)

// A setting is a sysctl and the value that it must have.
type setting struct{ key, value string }

// settings returns the sysctls for an interface with virtual IPv4 addresses. The
// kernel must neither answer ARP for them nor use them in its own requests
// (Documentation/networking/ip-sysctl.rst; the larger of "all" and the interface's
// value counts). noRedirects also turns off ICMP redirects.
func settings(device string, noRedirects bool) (all []setting) {
	for _, where := range []string{"all", device} {
		all = append(all, setting{conf(where, "arp_ignore"), "1"}, setting{conf(where, "arp_announce"), "2"})
		if noRedirects {
			all = append(all, setting{conf(where, "send_redirects"), "0"})
		}
	}
	return all
}

func conf(where, name string) string { return "net/ipv4/conf/" + where + "/" + name }

// The values of rp_filter (RFC 3704).
const (
	strictReverse = 1 // the route to the source must use the incoming interface
	looseReverse  = 2 // there must be some route to the source
)

// strict reports whether an interface has a strict reverse path filter.
func strict(device string) (bool, error) {
	effective := 0
	for _, where := range []string{device, "all"} {
		text, err := sysctl.Read(conf(where, "rp_filter"))
		if errors.Is(err, fs.ErrNotExist) {
			return false, nil // the interface is gone for now
		}
		n, nerr := strconv.Atoi(text)
		if err = errors.Join(err, nerr); err != nil {
			return false, fmt.Errorf("lan: sysctl: %w", err)
		}
		effective = max(effective, n)
	}
	return effective == strictReverse, nil
}

// loosen makes an interface's strict reverse path filter loose, since a director's
// routes may be asymmetric. A disabled filter stays disabled.
func (s *state) loosen(device string) error {
	if is, err := strict(device); err != nil || !is {
		return err
	}
	return s.set(conf(device, "rp_filter"), strconv.Itoa(looseReverse))
}

// LogsMartians reports whether the kernel logs each packet to an interface whose
// source is an address of this host (log_martians; the larger of all and the
// interface's counts).
func LogsMartians(device string) bool {
	for _, where := range []string{"all", device} {
		if v, err := sysctl.Read(conf(where, "log_martians")); err == nil && v != "0" {
			return true
		}
	}
	return false
}

// set records a sysctl's old value in the file, and then writes value. A sysctl that
// already has the value is the operator's, and is never restored.
func (s *state) set(key, value string) error {
	old, err := sysctl.Read(key)
	if err != nil {
		return fmt.Errorf("lan: sysctl: %w", err)
	}
	if old == value {
		return nil
	}
	if _, known := s.Sysctls[key]; !known {
		s.Sysctls[key] = change{old, value}
		s.note()
	}
	if err := sysctl.Write(key, value); err != nil {
		return fmt.Errorf("lan: sysctl %s is %s and must be %s: %w", dotted(key), old, value, err)
	}
	return nil
}

// restoreSysctls restores the sysctls that are no longer needed, and returns them. It
// skips those that another program has changed since, or whose interface is gone.
func (s *state) restoreSysctls(needed func(key string) bool) (restored []string, err error) {
	var errs []error
	for key, c := range s.Sysctls {
		if needed(key) {
			continue
		}
		now, err := sysctl.Read(key)
		if err == nil && now == c.New {
			err = sysctl.Write(key, c.Old)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, fmt.Errorf("lan: sysctl: %w", err))
			continue
		}
		delete(s.Sysctls, key)
		restored = append(restored, dotted(key))
	}
	return restored, errors.Join(errs...)
}
