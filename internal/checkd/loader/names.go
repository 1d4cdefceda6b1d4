package loader

import (
	"context"
	"fmt"
	"slices"

	"saru/internal/checkd/names"
)

// resolveNames fills in the servers of the lines with resolve=. A name that fails is only
// remarked on, because the daemon starts without it too.
func (l *Loader) resolveNames(ctx context.Context, r *Result) {
	endpoints := map[names.Query][]names.Endpoint{}
	if !l.DeferNames {
		answers := names.NewResolver(l.Resolver, r.DNS.Servers).LookupAll(ctx, r.Queries)
		for _, q := range r.Queries {
			a, leftOut := r.Screen(q, answers[q])
			r.Remarks = append(r.Remarks, leftOut...)
			if endpoints[q] = a.Endpoints; a.Err != nil {
				r.Remarks = append(r.Remarks, fmt.Sprintf("cannot resolve %v: %v; checkd keeps asking while it runs", q, a.Err))
			}
		}
	}
	r.Settings = r.Expand(endpoints, nil)
	for _, text := range r.LeftOut {
		if !slices.Contains(r.Remarks, text) {
			r.Remarks = append(r.Remarks, text)
		}
	}
}
