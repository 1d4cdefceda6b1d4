package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
)

const (
	// firstVictim is the index of the director that is cut without a key.
	firstVictim = 1
	// countdownSeconds is the time before that cut.
	countdownSeconds = 4
)

// A scenario starts the site and the client, and changes one director at a time.
type scenario struct {
	site   *site
	ledger *ledger
	tasks  *taskGroup
	// orders has the keys that were typed while an earlier change was being measured.
	orders chan order

	mu sync.Mutex
	// state is the view without its totals.
	state view
}

func newScenario(ctx context.Context, site *site) *scenario {
	s := &scenario{site: site, ledger: newLedger(), tasks: newTaskGroup(ctx), orders: make(chan order, 3)}
	s.state = view{hasIPVS: site.hasIPVS, dir: site.Dir}
	for _, d := range site.Directors {
		s.state.directors = append(s.state.directors, director{d.Name, starting})
	}
	for _, r := range site.RealServers {
		s.state.servers = append(s.state.servers, r.Name)
	}
	return s
}

func (s *scenario) update(change func(*view)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(&s.state)
}

func (s *scenario) view() view {
	s.mu.Lock()
	defer s.mu.Unlock()
	v := s.state
	v.directors, v.totals = slices.Clone(v.directors), s.ledger.totals()
	return v
}

func (s *scenario) setNotice(notice string) { s.update(func(v *view) { v.notice = notice }) }

func (s *scenario) setState(index int, state directorState) {
	s.update(func(v *view) { v.directors[index].state = state })
}

// start returns when all connections are open, and the director of each is known.
func (s *scenario) start(ctx context.Context) error {
	if err := s.site.start(ctx); err != nil {
		return err
	}
	client := s.site.Clients[0]
	if err := client.Sysctl("net.ipv4.ip_local_port_range", fmt.Sprint(firstOpenPort, 60999)); err != nil {
		return err
	}
	for _, r := range s.site.RealServers {
		s.tasks.start(func(ctx context.Context) error { return s.site.captureForwarding(ctx, r, s.ledger) })
	}
	for i := range connectionCount {
		s.tasks.start(func(ctx context.Context) error { return keepConnection(ctx, client, s.ledger, i) })
	}
	s.tasks.start(func(ctx context.Context) error {
		return client.Do(catchPanic(func() error { return attemptConnections(ctx, s.ledger) }))
	})
	if err := s.awaitAllOpen(ctx); err != nil {
		return err
	}
	for i := range s.site.Directors {
		s.setState(i, serving)
	}
	s.update(func(v *view) { v.started = true })
	return nil
}

// playByKeys cuts a director unless a key comes first, and then follows the keys.
func (s *scenario) playByKeys(ctx context.Context) error {
	if err := s.start(ctx); err != nil {
		return err
	}
	for left := countdownSeconds; left > 0 && len(s.orders) == 0; left-- {
		s.setNotice(fmt.Sprintf("%v loses its power in %d s.", s.site.Directors[firstVictim], left))
		if err := sleep(ctx, time.Second); err != nil {
			return err
		}
	}
	if len(s.orders) == 0 {
		if err := s.carryOut(ctx, order{director: firstVictim}); err != nil {
			return err
		}
	}
	for {
		select {
		case <-ctx.Done():
			return nil
		case o := <-s.orders:
			if err := s.carryOut(ctx, o); err != nil {
				return err
			}
		}
	}
}

// playAndPrint cuts a director and restores it, and prints lines for a pipe or a log.
func (s *scenario) playAndPrint(ctx context.Context) error {
	fmt.Print(formatPlain(describeSite(s.view())))
	if err := s.start(ctx); err != nil {
		return err
	}
	fmt.Println(describeShares(s.view()))
	for range 2 {
		if err := s.carryOut(ctx, order{director: firstVictim}); err != nil {
			return err
		}
		v := s.view()
		r := v.results[len(v.results)-1]
		fmt.Printf("%s\n  The longest wait on an open connection, with TCP's retransmission timer, was %s.\n%s\n",
			describeResult(r), formatMilliseconds(r.longestWait), describeShares(v))
	}
	fmt.Println(gapLegend)
	return nil
}

// carryOut makes a change, and returns when the client has measured it.
func (s *scenario) carryOut(ctx context.Context, o order) error {
	a, refusal := chooseAction(s.view().directors, o)
	s.setNotice(refusal)
	if refusal != "" {
		return nil
	}
	s.ledger.beginChange(s.site.Directors[o.director].Name, a, time.Now())
	if err := s.apply(ctx, o.director, a); err != nil {
		return err
	}
	err := s.await(ctx, "the clients are not answered again", func(v view) bool { return v.results[len(v.results)-1].final })
	if err != nil {
		return err
	}
	return s.awaitAllOpen(ctx)
}

func (s *scenario) apply(ctx context.Context, index int, a action) (err error) {
	d := s.site.Directors[index]
	switch a {
	case cut:
		// The cut takes effect when the link goes down. Removing the namespace takes much longer.
		if err := d.CutLink(); err != nil {
			return err
		}
		s.ledger.endChange(time.Now())
		s.setState(index, off)
		return s.site.cutPower(d)
	case drain:
		if _, err := s.site.runSaru(ctx, d, "drain"); err != nil {
			return err
		}
		s.setState(index, drained)
		return s.awaitMove(ctx, d.Name, a)
	case undrain:
		_, err = s.site.runSaru(ctx, d, "undrain")
	case restore:
		s.setState(index, starting)
		if err = d.Boot(); err == nil {
			err = s.site.startDirector(d)
		}
	}
	if err != nil {
		return err
	}
	want := fmt.Sprintf("%d of 3 directors serve", countServing(s.view().directors)+1)
	if err := s.site.awaitStatus(ctx, d, want); err != nil {
		return err
	}
	s.setState(index, serving)
	return s.awaitMove(ctx, d.Name, a)
}

// awaitMove ends a planned change once the open connections have reached their new directors.
func (s *scenario) awaitMove(ctx context.Context, director string, a action) error {
	w := moveWatcher{director: director, action: a}
	if err := s.await(ctx, "the connections have not moved", func(v view) bool { return w.isOver(v, time.Now()) }); err != nil {
		return err
	}
	s.ledger.endChange(time.Now())
	return nil
}

func (s *scenario) awaitAllOpen(ctx context.Context) error {
	return s.await(ctx, "not all connections are open", func(v view) bool {
		sum := 0
		for _, d := range v.directors {
			sum += v.byNode[d.name]
		}
		return sum == connectionCount
	})
}

func (s *scenario) await(ctx context.Context, failure string, isDone func(view) bool) error {
	for deadline := time.Now().Add(waitTimeout); !isDone(s.view()); {
		if time.Now().After(deadline) {
			return fmt.Errorf("after %v %s:\n%s", waitTimeout, failure, s.readStatus(ctx))
		}
		if err := errors.Join(s.site.checkProcesses(), sleep(ctx, 100*time.Millisecond)); err != nil {
			return err
		}
	}
	return nil
}

// refreshStatus runs "saru status" each second while the screen shows it.
func (s *scenario) refreshStatus(ctx context.Context) error {
	for last := (time.Time{}); sleep(ctx, redrawInterval) == nil; {
		if v := s.view(); v.showsStatus && (v.status == "" || time.Since(last) > time.Second) {
			status := s.readStatus(ctx)
			s.update(func(v *view) { v.status = status })
			last = time.Now()
		}
	}
	return nil
}

func (s *scenario) readStatus(ctx context.Context) string {
	i := max(0, slices.IndexFunc(s.view().directors, func(d director) bool { return d.state == serving }))
	// After a failure out has the reason.
	out, _ := s.site.runSaru(ctx, s.site.Directors[i], "status")
	return fmt.Sprintf("%v# saru status\n%s", s.site.Directors[i], out)
}
