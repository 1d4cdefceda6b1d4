package lanwatch

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net"
	"sync"
	"time"

	"saru/internal/base/task"
	"saru/internal/saru/lease/transport"
	"saru/internal/saru/settings"
	"saru/internal/seal"
	"saru/membership"
)

const (
	ownerMACKeyPurpose = "owner's MAC"
	// ownerMACInterval is shorter than directorIsHeardWithin, so that a director that has just
	// started learns the owner's MAC before it lists a claim.
	ownerMACInterval = directorIsHeardWithin / 2
	// ownerMACLifetime outlasts some lost frames.
	ownerMACLifetime = 10 * time.Second
	// maxOwnerMACs is enough for all directors to be owners at once.
	maxOwnerMACs = membership.MaxNodes * settings.MaxInterfaces
	// minPayloadSize fills Ethernet's shortest frame. One that the network has padded cannot be
	// opened.
	minPayloadSize = 60 - transport.EthernetHeaderSize - seal.Overhead
)

// OwnerMACs tells the owner's claims from other hosts' on a share's further interfaces, whose MACs
// are not in the heartbeats. On each of them the owner broadcasts a sealed frame with the cluster's
// id (4 bytes), the share's id (1) and the interface's MAC (6).
//
// It is safe for concurrent use. A nil OwnerMACs knows no MAC and sends nothing.
type OwnerMACs struct {
	// header is the part of the payload before the MAC.
	header []byte

	mu           sync.Mutex
	conns        []*transport.FrameConn
	heardAtByMAC map[[6]byte]time.Time
}

// OpenOwnerMACs opens a socket on each further interface of s. It returns nil if there is none.
func OpenOwnerMACs(s *settings.Share) (*OwnerMACs, error) {
	devices := s.FurtherInterfaces()
	if len(devices) == 0 {
		return nil, nil
	}
	o := &OwnerMACs{
		header:       append(binary.BigEndian.AppendUint32(nil, membership.ClusterID(s.ClusterName)), byte(s.ID)),
		heardAtByMAC: map[[6]byte]time.Time{},
	}
	for _, device := range devices {
		ifi, err := net.InterfaceByName(device)
		if err != nil {
			// The interface existed when the configuration was validated.
			return nil, errors.Join(fmt.Errorf("interface %q: %w: %w", device, transport.ErrInterfaceRecreated, err), o.Close())
		}
		conn, err := transport.OpenFrameConn(ifi, transport.BroadcastMAC, s.Keys, ownerMACKeyPurpose)
		if err != nil {
			return nil, errors.Join(err, o.Close())
		}
		o.conns = append(o.conns, conn)
	}
	return o, nil
}

// Run sends this director's MACs while it is the owner, and reads the others', until ctx ends.
func (o *OwnerMACs) Run(ctx context.Context, isOwner func() bool) error {
	for wasOwner := false; task.AwaitNextPeriod(ctx, ownerMACInterval); {
		// A former owner sends once more, since after a stall its last claim may leave late.
		is := isOwner()
		if is || wasOwner {
			o.Send()
		}
		wasOwner = is
		o.mu.Lock()
		o.readFramesLocked()
		o.mu.Unlock()
	}
	return nil
}

// Send broadcasts each interface's MAC. Call it before an announcement of the virtual addresses.
func (o *OwnerMACs) Send() {
	if o == nil {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	payload := make([]byte, max(minPayloadSize, len(o.header)+6))
	copy(payload, o.header)
	for _, c := range o.conns {
		c.FollowOwnMAC()
		copy(payload[len(o.header):], c.EthernetHeader[6:12])
		c.Send(payload, nil)
	}
}

// Has reports whether mac belongs to a director that is the owner, or was a moment ago.
func (o *OwnerMACs) Has(mac net.HardwareAddr) bool {
	if o == nil || len(mac) != 6 {
		return false
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if _, isKnown := o.heardAtByMAC[[6]byte(mac)]; !isKnown {
		// A new owner's frame arrives right before its first claim.
		o.readFramesLocked()
	}
	_, isKnown := o.heardAtByMAC[[6]byte(mac)]
	return isKnown
}

func (o *OwnerMACs) readFramesLocked() {
	now := time.Now()
	maps.DeleteFunc(o.heardAtByMAC, func(_ [6]byte, at time.Time) bool { return now.Sub(at) > ownerMACLifetime })
	for _, c := range o.conns {
		// The frames that cannot be opened are those of other clusters, and probe reports.
		c.ReadWaitingFrames(func(plain []byte) {
			if mac, isOurs := bytes.CutPrefix(plain, o.header); isOurs && len(mac) >= 6 && len(o.heardAtByMAC) < maxOwnerMACs {
				o.heardAtByMAC[[6]byte(mac)] = now
			}
		})
	}
}

// Close closes the sockets. Call it after Run has returned.
func (o *OwnerMACs) Close() (err error) {
	if o == nil {
		return nil
	}
	for _, c := range o.conns {
		err = errors.Join(err, c.Close())
	}
	o.conns = nil
	return err
}
