package source

import (
	"math"

	"saru/conntable"
)

// isSupersededTemplate reports whether c is a template that IPVS has invalidated, and
// that still has the key of its successor. Entries leaves these out, since a reader would
// find two real servers for one key.
//
// From Linux 7.1 on, ip_vs_check_template (ip_vs_conn.c) sets only the real server's
// port to 65535. Older kernels set the virtual port too, which makes it another key. Such
// templates stay listed: older peers announce them, and the audit must find the copies.
func isSupersededTemplate(c *conntable.Connection) bool {
	return c.Template && c.Dest.Port() == math.MaxUint16 && c.Virtual.Port() != math.MaxUint16
}
