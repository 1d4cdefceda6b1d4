package hostconns

import (
	"encoding/binary"
	"errors"
	"net/netip"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/nl"
	"saru/internal/kernel/sysctl"
)

// These are from linux/netfilter/nfnetlink_conntrack.h, nf_conntrack_common.h and
// nf_conntrack_tcp.h.
const (
	conntrackGet = unix.NFNL_SUBSYS_CTNETLINK<<8 | 1
	// conntrackHeaderSize is the size of struct nfgenmsg.
	conntrackHeaderSize = 4

	attrTupleOrig, attrStatus, attrProtoInfo, attrStatusMask = 1, 3, 4, 26
	attrTupleIP, attrTupleProto                              = 1, 2
	attrIPv4Src, attrIPv4Dst, attrIPv6Src, attrIPv6Dst       = 1, 2, 3, 4
	attrSrcPort, attrDstPort                                 = 2, 3
	attrProtoInfoTCP, attrTCPState                           = 1, 1

	statusSeenReply, statusDstNAT = 1 << 1, 1 << 5

	// The states from SYN_RECV to LAST_ACK are those of a connection that has not ended.
	trackedSynRecv, trackedLastAck = 2, 6
)

// visitTranslated visits the connections whose destination this host translates.
func visitTranslated(visit func(client, service netip.AddrPort)) error {
	// Without this test the request would load the modules of connection tracking.
	if !sysctl.IsOn("net/netfilter/nf_conntrack_count") {
		return nil
	}
	const wanted = statusSeenReply | statusDstNAT
	request := nl.AppendBigEndian32(make([]byte, conntrackHeaderSize), attrStatus, wanted)
	request = nl.AppendBigEndian32(request, attrStatusMask, wanted)
	err := dump(unix.NETLINK_NETFILTER, conntrackGet, request, func(m []byte) {
		attrs := m[min(len(m), conntrackHeaderSize):]
		// Kernels before 5.15 ignore the request's filter.
		if status := nl.FindAttr(attrs, attrStatus); len(status) != 4 || binary.BigEndian.Uint32(status)&wanted != wanted {
			return
		}
		state := nl.FindAttr(nl.FindAttr(nl.FindAttr(attrs, attrProtoInfo), attrProtoInfoTCP), attrTCPState).Uint8()
		if state < trackedSynRecv || state > trackedLastAck {
			return
		}
		tuple := nl.FindAttr(attrs, attrTupleOrig)
		addrs, ports := nl.FindAttr(tuple, attrTupleIP), nl.FindAttr(tuple, attrTupleProto)
		src, dst := nl.FindAttr(addrs, attrIPv4Src), nl.FindAttr(addrs, attrIPv4Dst)
		if src == nil {
			src, dst = nl.FindAttr(addrs, attrIPv6Src), nl.FindAttr(addrs, attrIPv6Dst)
		}
		visit(toAddrPort(src, nl.FindAttr(ports, attrSrcPort).Port()), toAddrPort(dst, nl.FindAttr(ports, attrDstPort).Port()))
	})
	if errors.Is(err, unix.EINVAL) {
		// The kernel lacks CONFIG_NF_CT_NETLINK.
		return nil
	}
	return err
}
