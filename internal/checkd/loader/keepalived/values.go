package keepalived

import (
	"net"
	"strconv"
	"strings"
	"time"
)

// readText returns the only argument of n, or "" if n is missing.
func (r *reader) readText(n *statement) string {
	switch {
	case n == nil:
	case len(n.args) == 0:
		r.Errorf(n.at, "%s has no value", n.name)
	case len(n.args) > 1:
		r.Remarkf(n.at, "%s: the text after the value is not taken", n.name)
	}
	return n.arg(0)
}

// readNumber returns the argument of n, which must fit in so many bits.
func (r *reader) readNumber(n *statement, bits int, otherwise uint32) uint32 {
	if r.readText(n) == "" {
		return otherwise
	}
	return r.parseNumber(n, n.arg(0), bits)
}

func (r *reader) parseNumber(n *statement, s string, bits int) uint32 {
	value, err := strconv.ParseUint(s, 10, bits)
	if err != nil {
		r.Errorf(n.at, "%s: %q is not a number from 0 to %d", n.name, s, uint64(1)<<bits-1)
		return 1
	}
	return uint32(value)
}

func (r *reader) readSeconds(n *statement, otherwise time.Duration) time.Duration {
	s := r.readText(n)
	if s == "" {
		return otherwise
	}
	d, err := time.ParseDuration(s + "s")
	if err != nil || d <= 0 || strings.Trim(s, "0123456789.") != "" {
		r.Errorf(n.at, "%s: %q is not a number of seconds above 0", n.name, s)
		return otherwise
	}
	return d
}

// isEnabled reports whether n is there and does not switch itself off.
func (r *reader) isEnabled(n *statement) bool {
	switch strings.ToLower(n.arg(0)) {
	case "", "on", "true", "yes":
		return n != nil
	case "off", "false", "no":
	default:
		r.Errorf(n.at, "%s: %q is not on or off", n.name, n.arg(0))
	}
	return false
}

// childBlocks returns the children of n with one of the names, and reports an error for each
// that lacks its braces.
func (r *reader) childBlocks(n *statement, names ...string) []*statement {
	found := n.childrenNamed(names...)
	for _, child := range found {
		if !child.hasBlock {
			r.Errorf(child.at, `%s lacks its "{"`, child.name)
		}
	}
	return found
}

func joinHostPort(host, port string) string {
	if port == "" {
		return host
	}
	return net.JoinHostPort(host, port)
}
