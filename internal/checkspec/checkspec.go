// Package checkspec has what both the reader of the configuration and the checker must
// know about a check: whether it uses TCP, and where its secrets go. It does no I/O.
package checkspec

import "saru/health"

// OverTCP reports whether the check begins with a TCP connection to its target.
func OverTCP(c *health.Check) bool {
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

// TakesConnects reports whether plain connects can stand in for runs of the check. An
// agent must be read each time.
func TakesConnects(c *health.Check) bool {
	return OverTCP(c) && c.Kind != "agent" && c.Kind != "connect"
}

// List returns the elements of a list that may be missing.
func List[T any](list *[]T) []T {
	if list == nil {
		return nil
	}
	return *list
}
