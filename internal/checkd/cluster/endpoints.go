package cluster

import (
	"time"

	"saru/internal/checkd/names"
)

// SetNames sets the DNS names whose endpoints the directors share. changed is called when an
// endpoint comes or goes. It must neither block nor call the Node.
func (n *Node) SetNames(queries []names.Query, changed func()) {
	n.lock()
	defer n.unlock()
	n.core.SetNames(names.Strings(queries), changed)
}

// Endpoints returns the shared endpoints of a name, and when each was last confirmed.
func (n *Node) Endpoints(q names.Query) map[names.Endpoint]time.Time {
	n.lock()
	texts := n.core.Endpoints(q.String())
	n.unlock()
	all := make(map[names.Endpoint]time.Time, len(texts))
	for text, confirmed := range texts {
		if e, valid := q.Parse(text); valid {
			all[e] = confirmed
		}
	}
	return all
}

// WriteEndpoints confirms and withdraws endpoints of a name on all directors.
func (n *Node) WriteEndpoints(q names.Query, confirm, withdraw []names.Endpoint) {
	now := n.lock()
	defer n.unlock()
	n.core.WriteEndpoints(q.String(), names.Strings(confirm), names.Strings(withdraw), now)
}

// RestoreEndpoints shares endpoints that were known earlier, unless a director has withdrawn them.
func (n *Node) RestoreEndpoints(q names.Query, endpoints []names.Endpoint) {
	now := n.lock()
	defer n.unlock()
	n.core.RestoreEndpoints(q.String(), names.Strings(endpoints), now)
}
