package settings

import (
	"bytes"
	"fmt"
	"net"
)

// Warnings describes settings that are valid but risky.
func (s *Share) Warnings() (all []string) {
	if warning := s.quorumWarning(); warning != "" && s.index == 0 {
		all = append(all, warning)
	}
	warnIfVRRP := func(key string, mac net.HardwareAddr) {
		// 00:00:5e:00:01:ID for IPv4, 00:00:5e:00:02:ID for IPv6 (RFC 5798, section 7.3).
		if bytes.HasPrefix(mac, []byte{0, 0, 0x5e, 0}) && (mac[4] == 1 || mac[4] == 2) {
			all = append(all, fmt.Sprintf("%s = %q is the MAC of VRRP router %d; if one runs on the LAN it gets all clients; begin the MAC with 02", key, mac, mac[5]))
		}
	}
	if s.Mode.UsesSharedMAC() {
		warnIfVRRP("share.mac", s.SharedMAC)
	}
	if s.Inside != nil {
		warnIfVRRP("share.inside.mac", s.Inside.MAC)
	}
	return append(all, s.Notify.warnings()...)
}

// quorumWarning returns a warning if one voter's failure would end the majority, or "".
func (s *Share) quorumWarning() string {
	if n := len(s.Voters); n == 0 || n > 2 {
		return ""
	}
	return fmt.Sprintf("quorum \"majority\" with %d in cluster.voters survives no failure: all directors stop serving when one voter fails; "+
		"use three voters; one may be a witness", len(s.Voters))
}
