package checkd

import (
	"context"

	"saru/health"
	"saru/internal/checkd/api"
	"saru/internal/checkd/cluster"
	"saru/internal/task"
)

// countForPeer counts in this director's kernel, for a peer that waits for a drain to end.
func (d *daemon) countForPeer(ctx context.Context, s health.Selector) (n cluster.ConnCount) {
	if !task.Await(ctx, d.keeper.Ready()) {
		return n
	}
	d.keeper.follow() // the drain may have arrived just before the request
	for _, service := range d.explain(selection{s}, false).Services {
		for _, server := range service.Servers {
			n.Connections, n.Serving = n.Connections+server.Connections, n.Serving || server.Weight > 0
		}
	}
	return n
}

func (d *daemon) countOnPeers(ctx context.Context, s selection) (all []api.PeerConnections) {
	for _, n := range d.node.CountOnPeers(ctx, s) {
		all = append(all, api.PeerConnections{Node: n.Node, Connections: n.Connections, Serving: n.Serving, Unknown: n.Unknown})
	}
	return all
}
