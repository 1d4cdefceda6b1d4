package usersync

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/mdlayher/genetlink"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nl"
)

// A Watcher notices when the module is loaded or unloaded. Open it before Dial, so
// that Wait sees a load that follows a failed Dial.
type Watcher struct{ sock *socket }

// OpenWatcher returns a Watcher of this network namespace. It works without
// the module.
func OpenWatcher() (*Watcher, error) {
	conn, err := genetlink.Dial(nil)
	if err != nil {
		return nil, fmt.Errorf("open generic netlink: %w", err)
	}
	defer conn.Close()
	group, err := findControllerGroup(conn)
	if err != nil {
		return nil, err
	}
	s, err := openSocket()
	if err != nil {
		return nil, err
	}
	err = s.control(func(fd int) error {
		return unix.SetsockoptInt(fd, unix.SOL_NETLINK, unix.NETLINK_ADD_MEMBERSHIP, int(group))
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("listen to the generic netlink controller: %w", err), s.close())
	}
	return &Watcher{s}, nil
}

// Wait returns nil once the module has been loaded since the last call, or ctx's
// error. It only listens: a request would reload a module that the operator has just
// unloaded.
func (w *Watcher) Wait(ctx context.Context) error {
	stop, err := w.sock.interruptReadsWhenDone(ctx)
	if err != nil {
		return err
	}
	defer stop()
	loaded, overrun := false, false
	for ctx.Err() == nil {
		b, more, err := w.sock.nextMessages(!loaded && !overrun)
		switch {
		case errors.Is(err, unix.ENOBUFS):
			// Some of the controller's messages were lost. They are newer than the queued
			// ones, so the module may have been loaded whatever those report.
			overrun = true
		case errors.Is(err, os.ErrDeadlineExceeded):
			return ctx.Err()
		case err != nil:
			return fmt.Errorf("listen to the generic netlink controller: %w", err)
		case !more:
			return nil
		default:
			loaded = isModuleLoadedAfter(b, loaded)
		}
	}
	return ctx.Err()
}

// Close ends the subscription. No Wait may be under way.
func (w *Watcher) Close() error { return w.sock.close() }

// isModuleLoadedAfter reports whether our family exists after the controller's messages b, given
// whether it existed before.
func isModuleLoadedAfter(b []byte, was bool) bool {
	for len(b) > 0 {
		h, body, rest, ok := nl.CutMessage(b)
		if !ok {
			break
		}
		b = rest
		if h.Type != ctrlFamilyID || len(body) < genlHeaderLen {
			continue
		}
		if cmd := body[0]; (cmd == ctrlNewFamily || cmd == ctrlDelFamily) && hasOurFamilyName(body[genlHeaderLen:]) {
			was = cmd == ctrlNewFamily
		}
	}
	return was
}

func hasOurFamilyName(attrs []byte) bool {
	return string(nl.FindAttr(attrs, ctrlAttrFamilyName)) == Family+"\x00"
}
