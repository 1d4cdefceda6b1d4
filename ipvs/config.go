package ipvs

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"saru/conntable"
	"saru/internal/config"
	"saru/syncproto/kernelsync"
)

// A Config configures a Tap. The zero value of each field stands for its default.
type Config struct {
	// OnRecord receives each captured record, on one goroutine of Run. The Connection and what
	// it points to are valid only during the call.
	OnRecord func(*conntable.Connection)

	// Interface is the name of the TUN interface to create. The default is "syncd0".
	Interface string
	// StateFile keeps the kernel's original settings in case of a crash. Each network
	// namespace needs its own. The default is /run/saru/tap.json.
	StateFile string
	// CapturePort and InjectPort are the sync threads' UDP ports, and must differ. The
	// defaults are 8847 and 8848.
	CapturePort, InjectPort uint16
	// CaptureID and InjectID are the sync threads' IDs, from 1 to 255, and must differ. The
	// defaults are 81 and 82.
	CaptureID, InjectID uint8
	// MaxLen is the size of the master thread's buffers in bytes, which decides how many
	// records wait for each other. The default holds one record. The maximum is 9188, beyond
	// which the kernel's count of records wraps.
	MaxLen uint16
	// RefreshPeriod is how often the kernel reports an active connection again: whole
	// seconds, at most a minute. Default: a third of the smallest timeout in use,
	// between 10 s and a minute.
	RefreshPeriod time.Duration
	// BeatRate is the number of tap beats a second: the Tap's own test records, which flush
	// the master thread's buffer. The default is 50.
	BeatRate int
	// Keep makes Close leave the kernel as the Tap set it up, for the next
	// one to take over.
	Keep bool
	// InjectOnly makes the Tap run without the master thread and without tap beats, for a
	// caller that captures by other means. The interface is still created, because owning it
	// keeps a second Tap from starting.
	InjectOnly bool
}

func (c *Config) setDefaults() {
	setDefault(&c.Interface, "syncd0")
	setDefault(&c.StateFile, "/run/saru/tap.json")
	setDefault(&c.CapturePort, 8847)
	setDefault(&c.InjectPort, 8848)
	setDefault(&c.CaptureID, 81)
	setDefault(&c.InjectID, 82)
	setDefault(&c.MaxLen, kernelsync.HeaderSize+kernelsync.RecordSize4)
	setDefault(&c.BeatRate, 50)
}

func setDefault[T comparable](v *T, def T) {
	if *v == *new(T) {
		*v = def
	}
}

func (c *Config) validate() error {
	const maxLen = kernelsync.HeaderSize + kernelsync.MaxRecords*kernelsync.RecordSize4
	switch {
	case len(c.Interface) >= unix.IFNAMSIZ || strings.ContainsAny(c.Interface, "/ \t\n") || c.Interface == "." || c.Interface == "..":
		return config.Invalidf("tap interface %q: not an interface name; use up to 15 letters and digits", c.Interface)
	case c.CapturePort == c.InjectPort || c.CaptureID == c.InjectID:
		return config.Invalidf("tap ports %d and %d, sync IDs %d and %d: both pairs must differ", c.CapturePort, c.InjectPort, c.CaptureID, c.InjectID)
	case c.MaxLen > maxLen:
		return config.Invalidf("tap message size %d: the kernel miscounts records beyond %d bytes", c.MaxLen, maxLen)
	case c.RefreshPeriod < 0 || c.RefreshPeriod > maxRefreshPeriod || c.RefreshPeriod%time.Second != 0:
		return config.Invalidf("refresh period %v: use whole seconds, at most %v", c.RefreshPeriod, maxRefreshPeriod)
	case c.BeatRate < 1 || c.BeatRate > 1000:
		return config.Invalidf("heartbeat rate %d a second: use 1 to 1000", c.BeatRate)
	}
	return nil
}

// sysctlSyncQueueLen bounds the master thread's queue. Excess messages are dropped without a
// counter (net/netfilter/ipvs/ip_vs_sync.c, sb_queue_tail). The kernel's default, 8,192 per
// GiB of memory, assumes some forty records per message.
const sysctlSyncQueueLen = "sync_qlen_max"

// minSyncQueueLen is the least value of sysctlSyncQueueLen. It covers more than a second at
// 100,000 records a second. Only queued messages use memory: 128 bytes each for
// IPv4 (struct ip_vs_sync_buff and 44 bytes, each rounded up by kmalloc), 160 for
// IPv6, 576 with persistence data. A full queue takes 16, 20 or 72 MiB.
const minSyncQueueLen = 1 << 17

// requiredSysctls returns the required IPVS settings, in the order to write them.
func (c *Config) requiredSysctls() []sysctlValue {
	return []sysctlValue{
		{"sync_version", "1"},
		// One master thread is best: each further one would have its own buffer for records to
		// wait in.
		{"sync_ports", "1"},
		{"sync_sock_size", strconv.Itoa(8 << 20)},
		// This is a lower bound: if the operator has set a longer queue, it stays.
		{sysctlSyncQueueLen, strconv.Itoa(minSyncQueueLen)},
		// Without a retry, timeouts below the refresh period are never reported.
		{"sync_retries", "1"},
		{sysctlRefreshPeriod, formatSeconds(max(c.RefreshPeriod, minRefreshPeriod))},
		// Connections are reported from their first established packet on.
		{"sync_threshold", "0 0"},
		{"sync_persist_mode", "0"},
		// With 1, a director that has a backup thread serves no clients.
		{"backup_only", "0"},
	}
}

func (c *Config) syncThreads() [2]Daemon {
	return [2]Daemon{
		{Role: Backup, Interface: "lo", SyncID: c.InjectID, Group: syncMulticastGroup, Port: c.InjectPort, TTL: 1},
		{Role: Master, Interface: c.Interface, SyncID: c.CaptureID, MaxLen: c.MaxLen, Group: syncMulticastGroup, Port: c.CapturePort, TTL: 1},
	}
}

// isOwnThread reports whether d is one of the sync threads of this Config.
func (c *Config) isOwnThread(d Daemon) bool {
	for _, own := range c.syncThreads() {
		if d.Role == own.Role && d.Interface == own.Interface && d.SyncID == own.SyncID && d.Port == own.Port {
			return true
		}
	}
	return false
}

// foreignThreadMessage describes another program's sync thread d, and how to remove it.
func (c *Config) foreignThreadMessage(d Daemon) string {
	return fmt.Sprintf("the kernel's %s sync thread runs on interface %q with sync ID %d and is not ours; "+
		"stop it with \"ipvsadm --stop-daemon %s\", or remove lvs_sync_daemon from keepalived.conf; [legacy] speaks with directors that keep theirs", d.Role, d.Interface, d.SyncID, d.Role)
}
