package daemons

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"time"

	"saru/internal/base/task"
)

// redialPause lets a dying syncd close its listener, and bounds the work if a living one closes
// every connection.
const redialPause = 10 * time.Millisecond

// AwaitExit waits until a running syncd ends, and records that as a failed poll. It returns false
// if ctx ends first. It keeps an idle connection to syncd, which the kernel closes at once.
func (m *SyncdMonitor) AwaitExit(ctx context.Context) bool {
	for wasRunning := false; ; {
		pause := pollInterval
		switch conn, err := new(net.Dialer).DialContext(ctx, "unix", m.config.Socket); {
		case err == nil:
			wasRunning = true
			pause = redialPause
			awaitClose(ctx, conn)
		case wasRunning && (errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, os.ErrNotExist)):
			m.lastPoll.Store(&SyncdPoll{EndedAt: time.Now(), IsDelayOver: m.LastPoll().IsDelayOver})
			return true
		}
		if !task.Pause(ctx, pause) {
			return false
		}
	}
}

func awaitClose(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	_, _ = io.Copy(io.Discard, conn) // The next attempt to connect tells why it ended.
}
