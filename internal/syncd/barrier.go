package syncd

import (
	"context"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"saru/internal/identity"
	"saru/syncproto/peer"
)

// withDirector calls do for the syncd of the director that saru calls name. If several
// peers may be that one, it does so for all that are up: a barrier too many does no harm.
func (e *Engine) withDirector(ctx context.Context, name string, do func(context.Context, string) error) error {
	var all []string
	silent := map[string]bool{}
	for _, p := range e.session.Peers() {
		all, silent[p.Name] = append(all, p.Name), p.State == "silent"
	}
	names := identity.Match(name, all)
	if len(names) > 1 {
		names = slices.DeleteFunc(names, func(n string) bool { return silent[n] })
	}
	if len(names) == 0 {
		return fmt.Errorf("barrier with %q: %w", name, peer.ErrUnknownPeer)
	}
	g, ctx := errgroup.WithContext(ctx)
	for _, n := range names {
		g.Go(func() error { return do(ctx, n) })
	}
	return g.Wait()
}
