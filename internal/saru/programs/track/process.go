package track

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/daemon/program"
	"saru/internal/saru/settings"
)

const (
	// maxKernelName is the length to which the kernel cuts the name of a process.
	maxKernelName = 15
	// maxCommandLineBytes is how much of a command line is read, beyond the wanted one's length.
	maxCommandLineBytes = 4096
	// readsBetweenPauses and scanPause keep a scan from holding a processor. saru's threads are
	// in a real-time class, so the kernel would not interrupt it.
	readsBetweenPauses = 200
	scanPause          = 200 * time.Microsecond
)

// A process is a living process. Its threads do not count on their own.
type process struct{ pid, name string }

// A processCheck counts the processes of one tracker.
type processCheck struct {
	config *settings.Tracker
	lister *processLister
	// knownPIDs lists MinCount processes that matched last time, if there is no upper limit.
	// While they still match, the check needs no scan of /proc.
	knownPIDs []string
}

func (c *processCheck) check(ctx context.Context) result {
	t := c.config
	count := len(c.knownPIDs)
	if count == 0 || slices.ContainsFunc(c.knownPIDs, func(pid string) bool {
		p, isAlive := readProcess(pid)
		return !isAlive || !c.matches(p)
	}) {
		pids, err := c.scan(ctx)
		if err != nil {
			return result{detail: fmt.Sprintf("the processes cannot be listed: %v", err)}
		}
		count, c.knownPIDs = len(pids), nil
		if t.MaxCount == math.MaxInt && count >= t.MinCount {
			c.knownPIDs = pids[:t.MinCount]
		}
	}
	name := t.Subject
	if t.FullCommand {
		name = program.NameForLog(name)
	}
	switch {
	case count == 0 && os.Getpid() == 1:
		return result{
			passed: t.MinCount == 0, detail: "no process " + name + " runs in saru's container",
			obstacle: obstacle{"cannot see the host's processes", "give the container the host's PID namespace"},
		}
	case count == 0:
		return result{passed: t.MinCount == 0, detail: "no process " + name + " runs"}
	case count < t.MinCount:
		return result{detail: fmt.Sprintf("fewer than %d processes %s run", t.MinCount, name)}
	case count > t.MaxCount:
		return result{detail: fmt.Sprintf("more than %d processes %s run", t.MaxCount, name)}
	}
	return result{passed: true, detail: name + " runs"}
}

// scan returns the IDs of all matching processes.
func (c *processCheck) scan(ctx context.Context) (pids []string, err error) {
	all, err := c.lister.list()
	for i, p := range all {
		if c.config.FullCommand {
			pauseScan(i)
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if c.matches(p) {
			pids = append(pids, p.pid)
		}
	}
	return pids, err
}

// matches reads a command line only if it must: the read waits for the memory of the process,
// which may be swapped out.
func (c *processCheck) matches(p process) bool {
	t := c.config
	switch {
	case t.FullCommand:
		return matchesCommandLine(t, c.readCommandLine(p.pid))
	case p.name == t.Subject:
		return true
	case len(t.Subject) <= maxKernelName || p.name != t.Subject[:maxKernelName]:
		return false
	}
	// The whole name is in the command line. That of a script follows its interpreter.
	return slices.ContainsFunc(c.readCommandLine(p.pid), func(word string) bool {
		first, _, _ := strings.Cut(word, " ")
		return filepath.Base(word) == t.Subject || filepath.Base(strings.TrimSuffix(first, ":")) == t.Subject
	})
}

// matchesCommandLine compares as check_params in keepalived's track_process.c does.
func matchesCommandLine(t *settings.Tracker, words []string) bool {
	if len(words) == 0 || words[0] != t.Subject {
		return false
	}
	args, n := words[1:], len(t.Args)
	switch {
	case t.Match == settings.MatchExact:
		return slices.Equal(args, t.Args)
	case len(args) < n:
		return false
	case t.Match == settings.MatchInitial && n > 0:
		return slices.Equal(args[:n-1], t.Args[:n-1]) && strings.HasPrefix(args[n-1], t.Args[n-1])
	}
	return slices.Equal(args[:n], t.Args)
}

func (c *processCheck) readCommandLine(pid string) []string {
	size := maxCommandLineBytes + len(c.config.Subject)
	for _, arg := range c.config.Args {
		size += len(arg) + 1
	}
	text := readProcFile(pid, "cmdline", make([]byte, size))
	return strings.Split(strings.TrimSuffix(string(text), "\x00"), "\x00")
}

// A processLister scans /proc for all trackers. Those that ask during a scan share its result.
type processLister struct {
	mu         sync.Mutex
	finishedAt time.Time
	processes  []process
}

// list returns the living processes. The caller must not modify the result.
func (l *processLister) list() ([]process, error) {
	askedAt := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.finishedAt.After(askedAt) {
		return l.processes, nil
	}
	dir, err := os.Open("/proc")
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	names, err := dir.Readdirnames(0)
	if err != nil {
		return nil, err
	}
	all := make([]process, 0, len(names))
	for i, pid := range names {
		if pid[0] < '1' || pid[0] > '9' {
			continue
		}
		pauseScan(i)
		if p, isAlive := readProcess(pid); isAlive {
			all = append(all, p)
		}
	}
	l.processes, l.finishedAt = all, time.Now()
	return all, nil
}

func pauseScan(reads int) {
	if reads%readsBetweenPauses == readsBetweenPauses-1 {
		time.Sleep(scanPause)
	}
}

func readProcess(pid string) (p process, isAlive bool) {
	var buf [512]byte
	name, isAlive := parseStat(readProcFile(pid, "stat", buf[:]))
	return process{pid, name}, isAlive
}

// parseStat reads the start of /proc/PID/stat: see proc_pid_stat(5). The name may contain
// parentheses. A process whose first thread has ended looks like a zombie, but has more threads.
func parseStat(stat []byte) (name string, isAlive bool) {
	const threadsField = 17 // It counts from the state.
	start, end := bytes.IndexByte(stat, '('), bytes.LastIndexByte(stat, ')')
	if start < 0 || end < start || end+2 >= len(stat) {
		return "", false
	}
	name = string(stat[start+1 : end])
	if state := stat[end+2]; state != 'Z' && state != 'X' {
		return name, true
	}
	fields := strings.Fields(string(stat[end+2:]))
	if len(fields) <= threadsField {
		return name, false
	}
	threads, err := strconv.Atoi(fields[threadsField])
	return name, err == nil && threads > 1
}

// readProcFile returns the start of a file of a process, or nothing if the process has gone.
func readProcFile(pid, file string, buf []byte) []byte {
	fd, err := unix.Open("/proc/"+pid+"/"+file, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil
	}
	defer unix.Close(fd)
	n, err := unix.Read(fd, buf)
	if err != nil {
		return nil
	}
	return buf[:n]
}
