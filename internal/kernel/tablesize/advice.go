package tablesize

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
)

// modprobeDirs are the folders of modprobe.d(5). A file hides those of its name in later folders.
var modprobeDirs = []string{"/etc/modprobe.d", "/run/modprobe.d", "/usr/local/lib/modprobe.d", "/usr/lib/modprobe.d", "/lib/modprobe.d"}

var optionPattern = regexp.MustCompile(`(?m)^[ \t]*options[ \t]+ip[_-]vs[ \t][^#\n]*\bconn_tab_bits=(\d+)`)

// AdviseGrowth tells the operator how to get a table with more than the present buckets.
func AdviseGrowth(buckets int) string { return adviseGrowth(buckets, modprobeDirs) }

func adviseGrowth(buckets int, dirs []string) string {
	if path, bits := findConfiguredBits(dirs); bits < 31 && 1<<bits > buckets {
		return fmt.Sprintf("%s already sets conn_tab_bits=%d, which takes effect at the next boot, or when you drain this director and reload the module ip_vs", path, bits)
	}
	return "set 'options ip_vs conn_tab_bits=20' in /etc/modprobe.d/ip_vs.conf, drain, and reload the module"
}

// findConfiguredBits returns the value that modprobe would pass last, with its file, or 0.
func findConfiguredBits(dirs []string) (path string, bits int) {
	pathByName := map[string]string{}
	for _, dir := range slices.Backward(dirs) {
		paths, _ := filepath.Glob(dir + "/*.conf") // The pattern is valid.
		for _, p := range paths {
			pathByName[filepath.Base(p)] = p
		}
	}
	for _, name := range slices.Sorted(maps.Keys(pathByName)) {
		text, _ := os.ReadFile(pathByName[name]) // A file that cannot be read sets nothing.
		for _, m := range optionPattern.FindAllSubmatch(text, -1) {
			if n, err := strconv.Atoi(string(m[1])); err == nil {
				path, bits = pathByName[name], n
			}
		}
	}
	return path, bits
}
