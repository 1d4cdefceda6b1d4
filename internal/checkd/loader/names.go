package loader

import (
	"context"
	"fmt"

	"saru/internal/checkd/names"
)

// resolveNames fills in the servers of the lines with resolve=. A name that fails is only
// remarked on, because the daemon starts without it too.
func (l *Loader) resolveNames(ctx context.Context, r *Result) {
	endpoints := map[names.Query][]names.Endpoint{}
	if !l.DeferNames {
		answers := names.NewResolver(l.Resolver, r.DNS.Servers).LookupAll(ctx, r.Queries)
		for _, q := range r.Queries {
			if endpoints[q] = answers[q].Endpoints; answers[q].Err != nil {
				r.Remarks = append(r.Remarks, fmt.Sprintf("cannot resolve %v: %v; checkd keeps asking while it runs", q, answers[q].Err))
			}
		}
	}
	r.Settings = r.Expand(endpoints, nil)
	r.Remarks = append(r.Remarks, r.LeftOut...)
}
