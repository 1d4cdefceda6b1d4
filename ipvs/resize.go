package ipvs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"time"

	"saru/internal/kernel/tablesize"
)

// From Linux 7.1 on the kernel resizes the connection table. It moves the entries to a
// second table with another hash key, and then installs that one. /proc lists only the
// installed table, and resumes by a bucket's number. So a read that overlaps a resize
// misses entries, without an error (ip_vs_conn_array and conn_resize_work_handler in
// net/netfilter/ipvs/ip_vs_conn.c).

// procStatusPath describes the table of the calling thread's network namespace. Only kernels
// that resize the table have this file.
const procStatusPath = "/proc/thread-self/net/ip_vs_status"

const (
	// resizeRetryPause gives the kernel time to finish a resize.
	resizeRetryPause = 100 * time.Millisecond
	// maxTableReads is how often ReadConns starts again because of a resize. It exceeds the 19
	// doublings from the smallest table to the largest.
	maxTableReads = 50
)

var errAlwaysResizing = fmt.Errorf("the kernel resized its connection table during each of %d reads", maxTableReads)

// A tableGeometry describes the kernel's connection hash table. If it differs before and after
// a read, the table was resized meanwhile.
type tableGeometry struct {
	// buckets is 0 if there is no table yet, or if the kernel never resizes it.
	buckets int
	// loadFactor is the sysctl conn_lfactor. Changing it replaces the table, too.
	loadFactor int
	// resizing is set while entries are being moved to a second table.
	resizing bool
}

// retryReadIfResized calls read until a call has not overlapped a resize, or has failed.
func retryReadIfResized(shape func() (tableGeometry, error), read func() error) error {
	for range maxTableReads {
		before, err := shape()
		if err != nil {
			return err
		}
		readErr := read()
		if skipped := new(UnreadableError); before.buckets == 0 || readErr != nil && !errors.As(readErr, &skipped) {
			return readErr
		}
		after, err := shape()
		if err != nil {
			return err
		}
		if after == before && !after.resizing {
			return readErr
		}
		time.Sleep(resizeRetryPause)
	}
	return errAlwaysResizing
}

func readTableGeometry() (tableGeometry, error) {
	text, err := os.ReadFile(procStatusPath)
	if errors.Is(err, fs.ErrNotExist) {
		return tableGeometry{}, nil
	}
	if err != nil {
		return tableGeometry{}, fmt.Errorf("read the size of the connection table: %w", err)
	}
	return parseTableGeometry(string(text)), nil
}

// parseTableGeometry reads the text of ip_vs_status_show (ip_vs_ctl.c). Its histogram of
// chain lengths counts the buckets of both tables during a resize, and so exceeds the
// installed table's size. Lines that are not understood are ignored.
func parseTableGeometry(text string) (shape tableGeometry) {
	counted := 0
	for line := range strings.Lines(text) {
		name, value, _ := strings.Cut(line, ":\t")
		switch {
		case name == "Conn buckets":
			var bits int
			_, _ = fmt.Sscanf(value, "%d (%d bits, lfactor %d)", &shape.buckets, &bits, &shape.loadFactor)
		case name == "Conn buckets empty", strings.HasPrefix(name, "Conn buckets len-"):
			digits, _, _ := strings.Cut(value, " ")
			n, _ := strconv.Atoi(digits)
			counted += n
		}
	}
	shape.resizing = counted > shape.buckets
	return shape
}

// TableGrows reports whether the kernel resizes its connection table by itself, as Linux
// 7.1 does. Info.TableSize is then the present size, 0 before the first service. The
// table grows to 2^conn_tab_bits buckets at most.
func TableGrows() bool { return tablesize.Grows() }
