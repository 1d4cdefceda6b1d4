// Package syncproto groups the protocols that carry connections between kernels and
// directors.
//
// Its packages are:
//
//   - kernelsync is the codec of the kernel's own sync protocol, versions 0 and 1,
//     which the IPVS sync threads use.
//   - legacy uses that protocol on a network, with directors that have no syncd yet.
//   - peer is the protocol between syncd daemons: sealed datagrams with sequence
//     numbers and retransmission, and a sealed stream for bulk transfers.
package syncproto
