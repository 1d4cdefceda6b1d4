package saru

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"

	systemd "github.com/coreos/go-systemd/v22/daemon"
	"golang.org/x/sync/errgroup"

	"saru/internal/config"
	"saru/internal/saru/preflight"
	"saru/internal/saru/services"
	"saru/internal/saru/settings"
	"saru/partition/lan"
)

// Run serves all shares until ctx ends. Then it gives them away and restores the kernel,
// unless o.Keep is set. It refuses bad input before it touches the kernel.
//
// A share waits while the machine lacks something that it needs, and restarts when its
// interface is recreated. The other shares serve meanwhile.
func Run(ctx context.Context, s *settings.Share, o Options) error {
	defer context.AfterFunc(ctx, func() { notifySystemd(o.Log, systemd.SdNotifyStopping) })()
	hangup := make(chan os.Signal, 1)
	signal.Notify(hangup, syscall.SIGHUP) // between two starts nobody else does, and it would end the process
	defer signal.Stop(hangup)
	if s.File.IsBlank() {
		return config.Invalidf("%s: %s", o.Path, settings.SetupAdvice)
	}
	all := s.All()
	for _, share := range all {
		if err := preflight.Possible(share); err != nil {
			return err
		}
		if err := preflight.Inspect(share); err != nil {
			return err
		}
	}
	reader := services.NewReader()
	daemons := make([]*daemon, len(all))
	for i, share := range all {
		one := o
		if len(all) > 1 {
			one.Log = o.Log.With("share", share.ID)
		}
		daemons[i] = newDaemon(share, one)
		daemons[i].ipvs = reader
	}
	shares := make([]atomic.Pointer[daemon], len(all))
	for i, d := range daemons {
		shares[i].Store(d)
	}
	daemons[0].siblings = shares[1:]
	g, ctx := errgroup.WithContext(ctx) // also ends when a share fails: the others are given away then
	changes, err := openAll(ctx, o.Log, daemons)
	if err != nil {
		for _, d := range daemons {
			err = errors.Join(err, d.close(o.Keep))
		}
		return err
	}
	var up sync.WaitGroup
	up.Add(len(daemons))
	for i, d := range daemons {
		d.Ready = sync.OnceFunc(up.Done)
		g.Go(func() error {
			defer d.Ready() // so that nobody waits for one that failed
			if len(d.settings.Missing) > 0 {
				opened, err := d.await(ctx, s.File, changes)
				if opened == nil {
					return err
				}
				shares[i].Store(opened)
			}
			return supervise(ctx, &shares[i], changes)
		})
	}
	g.Go(func() error { return reader.Watch(ctx) })
	g.Go(func() error {
		up.Wait()
		if ctx.Err() == nil && o.Ready != nil {
			o.Ready()
		}
		showHealth(ctx, o.Log, s.Socket)
		return nil
	})
	return g.Wait()
}

// openAll opens all shares that can start, closed to packets. It takes the control
// sockets first: they are the lock against a second saru.
func openAll(ctx context.Context, log *slog.Logger, daemons []*daemon) (*lan.Changes, error) {
	for _, d := range daemons {
		if err := d.listen(); err != nil {
			return nil, err
		}
	}
	changes, err := openChanges(daemons[0].settings.Socket)
	if err != nil {
		return nil, err
	}
	for _, err := range changes.Damaged {
		log.Warn("cannot read a state file; sysctls changed by an earlier run will not be restored", "err", err)
	}
	var all []*settings.Share
	for _, d := range daemons {
		all = append(all, d.settings)
		if len(d.settings.Missing) > 0 {
			continue
		}
		if err := d.open(ctx, changes); err != nil {
			return nil, err
		}
	}
	removeLeftovers(log, changes, all)
	if err := changes.SaveError(); err != nil {
		log.Warn("cannot write the state file; saru's changes to this machine would remain after a crash", "err", err)
	}
	return changes, nil
}
