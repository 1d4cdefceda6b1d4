package saru

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"saru/internal/config"
	"saru/internal/gossip"
	"saru/internal/saru/settings"
	"saru/internal/task"
	"saru/membership"
	"saru/partition"
	"saru/partition/forward"
	"saru/partition/nft"
)

// macsEvery is how often the others' MACs are looked at.
const macsEvery = time.Second

// A forwarding has frames handed to the directors that serve their buckets, in
// mode forward. It is a task.
type forwarding struct {
	log    *slog.Logger
	lease  time.Duration
	rules  *forward.Forwarder
	gossip func() map[string]gossip.Peer
	up     chan struct{}
	change chan struct{}
	macs   map[string]nft.MAC // last known: gossip may lose a member that still sends heartbeats
	said   map[string]string  // the last error logged for each message

	mu  sync.Mutex
	now []membership.Holding // this node first
}

func openForwarding(log *slog.Logger, s *settings.Share, gossip func() map[string]gossip.Peer) (*forwarding, error) {
	rules, err := forward.Open(s.FilterConfig())
	if err != nil {
		return nil, config.ListenErrorf(err, "share.mode = %q: %w", settings.ModeForward, err)
	}
	return &forwarding{
		log: log, lease: s.Lease, rules: rules, gossip: gossip, up: make(chan struct{}), change: make(chan struct{}, 1),
		macs: map[string]nft.MAC{}, said: map[string]string{},
	}, nil
}

// holdings records each director's buckets. It never blocks.
func (f *forwarding) holdings(all []membership.Holding) {
	f.mu.Lock()
	f.now = append(f.now[:0], all...)
	f.mu.Unlock()
	task.Wake(f.change)
}

// Ready is closed when changes are followed.
func (f *forwarding) Ready() <-chan struct{} { return f.up }

func (f *forwarding) String() string { return "forwarding" }

// Run follows the changes until ctx ends.
func (f *forwarding) Run(ctx context.Context) error {
	tick, renew := time.NewTicker(macsEvery), time.NewTicker(nft.RoutesTTL/3)
	defer tick.Stop()
	defer renew.Stop()
	close(f.up)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-f.change:
		case <-renew.C:
		case <-tick.C:
		}
		f.complain(f.log.Error, "cannot update the rules that forward packets to other directors", f.rules.Set(f.routes()))
	}
}

// complain logs an error once, not at each retry.
func (f *forwarding) complain(log func(string, ...any), what string, err error) {
	text := ""
	if err != nil {
		text = err.Error()
	}
	if text != "" && text != f.said[what] {
		log(what, "err", err)
	}
	f.said[what] = text
}

func (f *forwarding) routes() nft.Routes {
	members := f.gossip()
	for name, p := range members {
		if mac, err := net.ParseMAC(p.MAC); err == nil && len(mac) == 6 {
			f.macs[name] = nft.MAC(mac)
		}
	}
	f.mu.Lock()
	all := slices.Clone(f.now)
	f.mu.Unlock()
	maps.DeleteFunc(f.macs, func(name string, _ nft.MAC) bool {
		_, gossips := members[name]
		return !gossips && !slices.ContainsFunc(all, func(h membership.Holding) bool { return h.Name == name })
	})
	if len(all) == 0 {
		return nft.Routes{}
	}
	return f.to(all[0].Open, all[0].Rest, all[1:])
}

func (f *forwarding) to(open, rest partition.Set, others []membership.Holding) nft.Routes {
	var directors []forward.Director
	for _, h := range others {
		if mac, known := f.macs[h.Name]; known {
			directors = append(directors, forward.Director{MAC: mac, Open: h.Open, Rest: h.Rest})
		}
	}
	return forward.RoutesOf(open, rest, directors)
}

// replanBoth applies a plan to the filter, then to the forwarding rules. If only the
// filter changes, it returns nft.ErrUnknown so that the share stays closed. The other
// directors still assume the old division.
func replanBoth(filter, forward func(partition.Plan) error) func(partition.Plan) error {
	return func(p partition.Plan) error {
		if err := filter(p); err != nil {
			return err
		}
		if err := forward(p); err != nil {
			return fmt.Errorf("%w: %w", nft.ErrUnknown, err)
		}
		return nil
	}
}

// close hands everything to the others for a lease more, since the LAN's caches
// name this director until they have heard of the next master; then it takes
// the rules away. It comes after Run.
func (f *forwarding) close() error {
	f.mu.Lock()
	all := slices.Clone(f.now)
	f.mu.Unlock()
	var err error
	if len(all) > 1 {
		err = f.rules.Set(f.to(partition.Set{}, partition.Set{}, all[1:]))
		time.Sleep(f.lease)
	}
	return errors.Join(err, f.rules.Close())
}
