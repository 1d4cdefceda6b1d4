package daemons

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"saru/internal/daemon/control"
	syncdapi "saru/internal/syncd/api"
)

// A SyncdPoll is the result of the last poll of syncd.
type SyncdPoll struct {
	// EndedAt is zero before the first poll has ended.
	EndedAt              time.Time
	IsAnswered, IsSynced bool
	// IsStopping means that syncd was asked to stop, and still mirrors.
	IsStopping bool
	// IsDelayOver means that the monitor has run for timing.delay.
	IsDelayOver bool
	// HearsNoPeer means that syncd has peers, and hears none. It then counts as synced too.
	HearsNoPeer bool
	// HearsPeer means that it has answered, and hears at least one.
	HearsPeer bool
	// ActiveConns counts the established connections whose last packet came to this director.
	ActiveConns int
}

// LastPoll returns the result of the last poll.
func (m *SyncdMonitor) LastPoll() SyncdPoll {
	if p := m.lastPoll.Load(); p != nil {
		return *p
	}
	return SyncdPoll{}
}

// HandOverConnections returns when each peer that syncd hears has all connections that this
// director had at the call, including half-open ones. It asks syncd for the peers, since they may
// belong to other clusters of saru. Without a syncd it does nothing.
func (m *SyncdMonitor) HandOverConnections(ctx context.Context) error {
	return m.handOver(ctx, syncdapi.BarrierRequest{IsOutbound: true})
}

// ShareConnections is HandOverConnections for a director that stays, and so can go on postponing
// its refreshes.
func (m *SyncdMonitor) ShareConnections(ctx context.Context) error {
	return m.handOver(ctx, syncdapi.BarrierRequest{IsOutbound: true, Stays: true})
}

// AwaitPeersConnections returns when IPVS has the connections of each peer that syncd hears, as far
// as it has their real servers.
func (m *SyncdMonitor) AwaitPeersConnections(ctx context.Context) error {
	st, err := m.fetchStatus(ctx)
	if err != nil {
		return err
	}
	return m.awaitBarriers(ctx, st, syncdapi.BarrierRequest{})
}

func (m *SyncdMonitor) handOver(ctx context.Context, barrier syncdapi.BarrierRequest) error {
	st, err := m.fetchStatus(ctx)
	if errors.Is(err, control.ErrNotRunning) && !m.IsExpected() {
		return nil
	} else if err != nil {
		return errors.New("syncd does not answer")
	}
	// A table that is too large to scan is no reason to wait, and the barrier covers all the rest.
	if err := m.client.Post(ctx, "/handshakes", nil, nil); err != nil && ctx.Err() == nil {
		m.config.Log.Debug("cannot announce half-open connections", "err", err)
	}
	return m.awaitBarriers(ctx, st, barrier)
}

// awaitBarriers waits for such a barrier with each live peer.
func (m *SyncdMonitor) awaitBarriers(ctx context.Context, st *syncdStatus, barrier syncdapi.BarrierRequest) error {
	var g errgroup.Group
	for _, p := range st.Peers {
		if !isLive(&p) {
			continue
		}
		request := barrier
		request.Peer = p.Name
		g.Go(func() error {
			if err := m.client.Post(ctx, "/barrier", request, nil); err != nil {
				m.config.Log.Debug("a barrier failed", "peer", p.Name, "err", err)
				return fmt.Errorf("the syncd of %s has not confirmed them", p.Name)
			}
			return nil
		})
	}
	return g.Wait()
}
