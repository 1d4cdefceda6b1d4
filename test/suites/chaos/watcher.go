package chaos

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"saru/internal/daemon/control"
	"saru/internal/daemon/eventlog"
	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/verdict"
	"saru/test/lib/cluster"
	"saru/test/lib/lab"
)

const (
	pollInterval = time.Second
	queryTimeout = 5 * time.Second
)

// A watcher samples the directors' health, and their buckets or routes.
type watcher struct {
	site  *site
	clock func() time.Duration
	// sampled gets a value after each sample, unless the last one is still unread.
	sampled chan struct{}

	mu      sync.Mutex
	samples []sample
}

func (w *watcher) run(ctx context.Context) {
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		c := w.site.config
		s := sample{at: w.clock(), isRouted: isRouted(c), isSpread: isSpread(c), nextHops: len(c.listNextHops())}
		if s.isRouted {
			s.isNextHop = w.site.readNextHops(w.site.service().Addr())
		}
		for i, d := range w.site.directors {
			s.health[i] = noHealth
			if p := d.updatePoller(); p != nil {
				level, problems, epoch := p.readHealth(ctx)
				// A step may have ended the daemon meanwhile.
				if d.Process("saru") == p.saru {
					s.health[i], s.problems[i], s.epoch[i] = level, problems, epoch
					if s.isSpread {
						s.buckets[i] = p.readDeal(ctx, w.site.listDealtAddrs())
					} else if !s.isRouted {
						s.buckets[i] = p.readBuckets(ctx)
					}
				}
			}
		}
		if withoutIPVS(c) && !isSingle(c) && !isSpread(c) {
			s.buckets = w.omitKeptBuckets(ctx, s.buckets)
		}
		w.add(s)
		select {
		case w.sampled <- struct{}{}:
		default:
		}
	}
}

// omitKeptBuckets takes out the buckets in which a director only keeps its local connections. The
// query is expensive, so it is made only while some bucket has two directors.
func (w *watcher) omitKeptBuckets(ctx context.Context, served [numDirectors]bucketSet) [numDirectors]bucketSet {
	var all bucketSet
	sum := 0
	for _, set := range served {
		all.add(set)
		sum += set.count()
	}
	if sum == all.count() {
		return served
	}
	for i, d := range w.site.directors {
		p := d.Process("saru")
		if p == nil {
			continue
		}
		var table api.BucketTable
		if querySaru(ctx, p, "/buckets", &table) != nil {
			continue
		}
		for _, b := range table.Buckets {
			if !b.AdmitsNewFlows {
				served[i][b.Bucket/8] &^= 1 << (b.Bucket % 8)
			}
		}
	}
	return served
}

// onlyLingers reports whether the director says that none of its buckets admits new flows. In mode
// routed saru refuses the question.
func (d *director) onlyLingers(ctx context.Context) bool {
	var table api.BucketTable
	saru := d.Process("saru")
	if saru == nil || querySaru(ctx, saru, "/buckets", &table) != nil {
		return false
	}
	return !slices.ContainsFunc(table.Buckets, func(b api.BucketStatus) bool { return b.AdmitsNewFlows })
}

// isUnproven reports whether the director says that its probes failed.
func (d *director) isUnproven(ctx context.Context) bool {
	var st api.Status
	saru := d.Process("saru")
	if saru == nil || querySaru(ctx, saru, "/status", &st) != nil {
		return false
	}
	return slices.ContainsFunc(st.ClusterVerdict().Problems, func(p verdict.Problem) bool {
		return p.Kind == fault.SourceProbes.String() && slices.Contains(p.Directors, st.Node)
	})
}

func (w *watcher) add(s sample) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.samples = append(w.samples, s)
}

func (w *watcher) samplesSince(t time.Duration) []sample {
	w.mu.Lock()
	defer w.mu.Unlock()
	first, _ := slices.BinarySearchFunc(w.samples, t, func(s sample, t time.Duration) int { return cmp.Compare(s.at, t) })
	return slices.Clone(w.samples[first:])
}

// runHealth returns the exit status and the line of 'saru health'.
func (d *director) runHealth(ctx context.Context) (level int, line string) {
	out, err := d.runSaru(ctx, "health")
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return exit.ExitCode(), strings.TrimSpace(out)
	} else if err != nil {
		return noHealth, err.Error()
	}
	return 0, strings.TrimSpace(out)
}

// querySaru decodes the answer to a request on saru's control socket.
func querySaru(ctx context.Context, saru *lab.Process, path string, answer any) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	return control.NewClient(cluster.Socket(saru)).Get(ctx, path, answer)
}

// readLeaseAndForwarder returns a director's lease, and the index of the director that passes
// all packets on to the others, if there is one.
func (s *site) readLeaseAndForwarder(ctx context.Context, d *director) (lease time.Duration, forwarder *int, err error) {
	if isRouted(s.config) {
		return bfdTimeout, nil, nil
	}
	var st api.Status
	if err := querySaru(ctx, d.Process("saru"), "/status", &st); err != nil {
		return 0, nil, fmt.Errorf("status of %s: %w", d, err)
	}
	name, _, _ := strings.Cut(st.Master, "@")
	if master := slices.IndexFunc(s.directors, func(d *director) bool { return d.Name == name }); st.Share.Mode == "forward" {
		forwarder = &master
	}
	return time.Duration(st.Share.LeaseMS * float64(time.Millisecond)), forwarder, nil
}

// findBucket returns the bucket of a flow, or -1.
func (s *site) findBucket(ctx context.Context, d *director, f flow) int {
	if isSpread(s.config) {
		return s.findDealtBucket(ctx, f)
	}
	var explanation api.FlowExplanation
	path := api.ExplainRequestPath(f.protocol(), f.client.String(), s.service().String())
	if querySaru(ctx, d.Process("saru"), path, &explanation) != nil {
		return -1
	}
	return explanation.Bucket
}

// findDisturbance returns the first event since a time that reports trouble or moves buckets, or "".
func (d *director) findDisturbance(ctx context.Context, since time.Time) (string, error) {
	out, err := d.runSaru(ctx, "events", "--json")
	if err != nil {
		return "", err
	}
	for decoder := json.NewDecoder(strings.NewReader(out)); decoder.More(); {
		var event eventlog.Event
		if err := decoder.Decode(&event); err != nil {
			return "", fmt.Errorf("events of %s: %w", d, err)
		}
		if event.Time.After(since) && (event.IsTrouble || event.BucketCount > 0) {
			return event.Text, nil
		}
	}
	return "", nil
}
