// Package meter counts the clients' packets in the modes that have no filter to count them.
//
//	open.go     chooses between the next two
//	meter.go    counts with the socket filter of meter_program.go
//	counter.go  counts with an nftables table, where bpf(2) is not permitted
package meter

import (
	"log/slog"
	"net/netip"

	"saru/internal/saru/host/services"
	"saru/internal/saru/settings"
)

// loopbackIndex is the index of lo in every network namespace.
const loopbackIndex = 1

const (
	// ClientGroups is the number of groups into which clients are hashed by their address.
	ClientGroups    = 1 << clientGroupBits
	clientGroupBits = 6
	// Ungrouped is the index in Counts of the packets whose clients are not known.
	Ungrouped = ClientGroups
)

// Counts holds the packets of each group of clients, since the counter was installed.
type Counts [ClientGroups + 1]uint64

// A PacketCounter counts the packets that other hosts send to a share's addresses.
type PacketCounter interface {
	// Read returns the counts, and counts for vips from now on. hasGap means that packets may have
	// gone uncounted just now. With mustBeExact, no other packets count until the next call.
	Read(vips []netip.Prefix, mustBeExact bool) (_ Counts, hasGap bool, err error)
	Close() error
}

// Open starts to count the packets for a share's addresses.
func Open(log *slog.Logger, s *settings.Share) (PacketCounter, error) {
	meter, err := OpenMeter(s.TableName(), s.VIPs, s.FitPort, services.ReadPacketCount)
	if err == nil {
		return meter, nil
	}
	log.Info("counting the clients' packets with nftables, which is slower", "err", err)
	counter, err := OpenCounter(s.TableName(), s.VIPs, s.FitPort)
	if err != nil {
		return nil, err
	}
	return counter, nil
}
