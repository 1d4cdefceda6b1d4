// Try runs three directors and a client in network namespaces, cuts a director's power, and
// shows what the client measures. See "make try".
//
// On a kernel with IPVS the directors run saru, syncd and checkd in front of two real servers.
// On another they run only saru, and answer the client themselves.
//
// What must hold:
//
//   - Every number comes from the client's sockets or from frames on the LAN. The daemons'
//     status only decides when the next step may begin.
//   - The gap is measured with new connections, so no retransmission timer adds to it.
//   - The only files are in one temporary folder, and the namespaces end with this process.
//
// clients.go, attempts.go and capture.go measure, ledger.go sums up, and screen.go renders.
// scenario.go decides what happens to the directors, and site.go does it.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"runtime/debug"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
)

func main() {
	bin := flag.String("bin", "bin", "folder with saru, syncd and checkd")
	serve := flag.String("serve", "", "only answer clients, with this `name`; try starts its servers so")
	flag.Parse()
	var err error
	switch {
	case flag.NArg() > 0:
		err = fmt.Errorf("unexpected argument %q; see 'try -help'", flag.Arg(0))
	case *serve != "":
		err = runServer(*serve)
	default:
		err = run(*bin)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "try:", err)
		os.Exit(1)
	}
}

func run(bin string) (err error) {
	// Without a handler each of these signals would end the process before it has cleaned up.
	ctx, stop := signal.NotifyContext(context.Background(),
		syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGPIPE)
	defer stop()
	site, err := newSite(bin)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, site.close()) }()

	s := newScenario(ctx, site)
	if isInteractive() {
		s.tasks.start(s.playByKeys)
		s.tasks.start(s.refreshStatus)
		s.tasks.start(s.showOnTerminal)
	} else {
		s.tasks.start(s.playAndPrint)
	}
	return s.tasks.wait()
}

// A taskGroup runs goroutines until the first of them returns, or a context ends.
type taskGroup struct {
	ctx    context.Context
	cancel context.CancelFunc
	group  errgroup.Group
}

func newTaskGroup(ctx context.Context) *taskGroup {
	g := new(taskGroup)
	g.ctx, g.cancel = context.WithCancel(ctx)
	return g
}

func (g *taskGroup) start(task func(context.Context) error) {
	g.group.Go(func() error {
		defer g.cancel()
		return catchPanic(func() error {
			// An error after the end only says that the task was interrupted.
			if err := task(g.ctx); g.ctx.Err() == nil {
				return err
			}
			return nil
		})()
	})
}

// catchPanic makes f return a panic as an error, so that even a bug restores the terminal.
func catchPanic(f func() error) func() error {
	return func() (err error) {
		defer func() {
			if p := recover(); p != nil {
				err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
			}
		}()
		return f()
	}
}

func (g *taskGroup) wait() error { return g.group.Wait() }

// sleep returns the context's error if it ends first.
func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err()
}
