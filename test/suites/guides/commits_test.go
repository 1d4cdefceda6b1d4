package guides

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/sys/unix"

	"saru/test/lib/machinelab"
)

// A commit is a row whose insertion the database has acknowledged to a client.
type commit struct {
	id, client string
	at         time.Time
}

// A ledger has the commits of all clients, in the order of their acknowledgements.
type ledger struct {
	lastID  atomic.Int64
	mu      sync.Mutex
	commits []commit
	// outdatedReads has a commit for each time that a client found it missing.
	outdatedReads []commit
}

func (l *ledger) record(id, client string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.commits = append(l.commits, commit{id, client, time.Now()})
}

func (l *ledger) listSince(start time.Time) (since []commit) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.commits {
		if c.at.After(start) {
			since = append(since, c)
		}
	}
	return since
}

// checkLastCommit notes if a database lacks the last commit that any client has had acknowledged.
func (l *ledger) checkLastCommit(ctx context.Context, client string, conn *pgconn.PgConn) {
	all := l.listSince(time.Time{})
	if len(all) == 0 {
		return
	}
	id := all[len(all)-1].id
	if result := conn.ExecParams(ctx, "SELECT id FROM orders WHERE id = "+id, nil, nil, nil, nil).Read(); result.Err == nil && len(result.Rows) == 0 {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.outdatedReads = append(l.outdatedReads, commit{id, client, time.Now()})
	}
}

// takeOutdatedReads returns the outdated reads since the last call.
func (l *ledger) takeOutdatedReads() (all []commit) {
	l.mu.Lock()
	defer l.mu.Unlock()
	all, l.outdatedReads = l.outdatedReads, nil
	return all
}

// connectToDatabase logs in through the virtual IP. The connection waits for a commit however long that
// takes, but notices within two seconds that its server has gone.
func connectToDatabase(ctx context.Context, from *machinelab.Machine) (*pgconn.PgConn, error) {
	config, err := pgconn.ParseConfig("host=" + vip + " port=5432 user=shop password=shop dbname=postgres sslmode=disable")
	if err != nil {
		return nil, err
	}
	dialer := net.Dialer{
		Timeout:         250 * time.Millisecond,
		KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: time.Second, Interval: time.Second},
		Control: func(_, _ string, socket syscall.RawConn) error {
			return socket.Control(func(fd uintptr) { unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, 2000) })
		},
	}
	config.DialFunc = func(ctx context.Context, _, address string) (net.Conn, error) {
		return from.DialWith(ctx, &dialer, address)
	}
	return pgconn.ConnectConfig(ctx, config)
}

// write inserts rows until the context ends, and reconnects after every error.
func (l *ledger) write(ctx context.Context, client string, from *machinelab.Machine) {
	const pause = 20 * time.Millisecond
	for ; ctx.Err() == nil; time.Sleep(pause) {
		conn, err := connectToDatabase(ctx, from)
		if err != nil {
			continue
		}
		l.checkLastCommit(ctx, client, conn)
		for ; ; time.Sleep(pause) {
			id := fmt.Sprint(l.lastID.Add(1))
			if err := conn.Exec(ctx, "INSERT INTO orders VALUES ("+id+")").Close(); err != nil {
				break
			}
			l.record(id, client)
		}
		conn.Close(ctx)
	}
}

// countLost returns how many of the commits the database at the virtual IP lacks.
func countLost(ctx context.Context, from *machinelab.Machine, commits []commit) (lost int, err error) {
	conn, err := connectToDatabase(ctx, from)
	if err != nil {
		return 0, err
	}
	defer conn.Close(ctx)
	result := conn.ExecParams(ctx, "SELECT id FROM orders", nil, nil, nil, nil).Read()
	isKept := map[string]bool{}
	for _, row := range result.Rows {
		isKept[string(row[0])] = true
	}
	for _, c := range commits {
		if !isKept[c.id] {
			lost++
		}
	}
	return lost, result.Err
}

// findLongestPause returns the longest time after start in which no client had a commit acknowledged.
func findLongestPause(start time.Time, commits []commit) (longest time.Duration) {
	previous := start
	for _, c := range commits {
		longest = max(longest, c.at.Sub(previous))
		previous = c.at
	}
	return longest
}
