// Package checkspec has what both the reader of the configuration and the checker must
// know about a check: whether it uses TCP, how it tests a UDP port, where its secrets go, and
// whether it verifies its server for their sake. It does no I/O.
package checkspec

import "saru/health"

// UsesTCP reports whether the check begins with a TCP connection to its target.
func UsesTCP(c *health.Check) bool {
	switch p := c.Protocol.(type) {
	case *health.Path, *health.Ping, *health.UDP, *health.RADIUS, *health.Program:
		return false
	case *health.DNS:
		return p.TCP
	case *health.SIP:
		return p.TCP
	}
	return true
}

// AllowsPlainConnects reports whether some runs of the check may be replaced by a mere TCP
// connect (health.Check.Connects). That is not so for an agent check, whose load report must
// be read each time.
func AllowsPlainConnects(c *health.Check) bool {
	return UsesTCP(c) && c.Kind != "agent" && c.Kind != "connect"
}

// SliceOrNil returns the elements of a list that may be missing.
func SliceOrNil[T any](list *[]T) []T {
	if list == nil {
		return nil
	}
	return *list
}
