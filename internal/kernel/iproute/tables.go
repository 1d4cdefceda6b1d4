package iproute

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// tableFilePatterns match the files in which ip(8) finds the names of tables.
var tableFilePatterns = []string{"/etc/iproute2/rt_tables", "/etc/iproute2/rt_tables.d/*.conf", "/usr/share/iproute2/rt_tables"}

// maxTableFileBytes is how much of such a file is searched.
const maxTableFileBytes = 1 << 20

var builtInTables = map[string]uint32{"main": unix.RT_TABLE_MAIN, "local": unix.RT_TABLE_LOCAL, "default": unix.RT_TABLE_DEFAULT}

// lookUpTable returns the number of a routing table that is given by its number or its name.
func lookUpTable(name string) (uint32, error) {
	if n, err := strconv.ParseUint(name, 0, 32); err == nil && n > 0 {
		return uint32(n), nil
	}
	if n, known := builtInTables[name]; known {
		return n, nil
	}
	for _, pattern := range tableFilePatterns {
		paths, _ := filepath.Glob(pattern) // The patterns are well formed.
		for _, path := range paths {
			if n := findTableInFile(path, name); n != 0 {
				return n, nil
			}
		}
	}
	return 0, fmt.Errorf("table %q is not in the first MiB of %s; add it there, or use its number", name, tableFilePatterns[0])
}

// findTableInFile returns 0 if the file cannot be read or lacks the name.
func findTableInFile(path, name string) uint32 {
	// A pipe must not keep the caller waiting.
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return 0
	}
	f, err := os.Open(path)
	if err != nil {
		return 0
	}
	defer f.Close()
	for lines := bufio.NewScanner(io.LimitReader(f, maxTableFileBytes)); lines.Scan(); {
		if words := strings.Fields(lines.Text()); len(words) >= 2 && words[1] == name {
			if n, err := strconv.ParseUint(words[0], 0, 32); err == nil {
				return uint32(n)
			}
		}
	}
	return 0
}
