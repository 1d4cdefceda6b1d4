package tcpconns

import (
	"errors"
	"net/netip"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/nl"

	"saru/internal/kernel/conntrack"
	"saru/internal/kernel/sysctl"
)

// visitTranslated visits the connections whose destination this host translates.
func visitTranslated(visit func(client, service netip.AddrPort)) error {
	// Without this test the request would load the modules of connection tracking.
	if !sysctl.IsOn("net/netfilter/nf_conntrack_count") {
		return nil
	}
	const wanted = conntrack.StatusSeenReply | conntrack.StatusDestNAT
	err := nl.Dump(unix.NETLINK_NETFILTER, conntrack.MessageGet, conntrack.NewDumpRequest(wanted), func(m []byte) {
		e := conntrack.ParseEntry(m)
		isOpen := e.TCPState >= conntrack.TCPSynRecv && e.TCPState <= conntrack.TCPLastAck
		if e.Status&wanted == wanted && isOpen {
			visit(e.Original.From, e.Original.To)
		}
	})
	if errors.Is(err, unix.EINVAL) {
		// The kernel lacks CONFIG_NF_CT_NETLINK.
		return nil
	}
	return err
}
