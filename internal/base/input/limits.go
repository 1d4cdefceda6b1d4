package input

import (
	"bytes"
	"fmt"
	"strconv"
)

// These are the limits of sizes, in bytes.
const (
	// MaxFileSize applies to configurations, certificates and state files.
	MaxFileSize = 32 << 20
	// MaxKeyFileSize applies to the cluster's keys, and MaxSecretSize to the secret of a check.
	MaxKeyFileSize = 1 << 20
	MaxSecretSize  = 64 << 10
	// MaxExportSize has room for the largest checkd.toml, in base64.
	MaxExportSize = 64 << 20
	// MaxExpandedSize applies to a keepalived.conf with its includes and parameters.
	MaxExpandedSize = 64 << 20
	MaxLineSize     = 4 << 20
)

// These limit the structure of a configuration.
const (
	MaxLines = 2_000_000
	// MaxDepth applies to lists, tables, blocks, includes and parameters within each other.
	MaxDepth = 32
	// MaxSections applies to TOML tables, and to the services of the other formats.
	MaxSections = 250_000
	// MaxValues applies to the keys and list elements of TOML, and to the values that groups
	// stand for in the other formats.
	MaxValues = 2_000_000
	// MaxDistinctKeys applies to TOML. All elements of an array of tables count as one.
	MaxDistinctKeys = 400_000
	// MaxSectionKeys applies to the keys of one [check.NAME], and to all others together. The
	// decoder compares these with each other.
	MaxSectionKeys = 10_000
	// MaxWords, MaxIncludes and MaxRepetitions apply to a keepalived.conf with its includes and
	// parameters. A repetition is one round of ~SEQ or ~LST.
	MaxWords       = 4_000_000
	MaxIncludes    = 250_000
	MaxRepetitions = 250_000
	// MaxUnknownKeywords applies to a keepalived.conf too.
	MaxUnknownKeywords = 200_000
	// MaxDirEntries applies to a directory, and to all that one wildcard searches.
	MaxDirEntries = 100_000
)

// FormatSize formats one of the limits of sizes.
func FormatSize(size int) string {
	if size >= 1<<20 {
		return fmt.Sprintf("%d MiB", size>>20)
	}
	return fmt.Sprintf("%d KiB", size>>10)
}

// FormatCount formats a number that is not negative, with commas between the thousands.
func FormatCount(n int) string {
	if n < 1000 {
		return strconv.Itoa(n)
	}
	return fmt.Sprintf("%s,%03d", FormatCount(n/1000), n%1000)
}

// CheckLines refuses a text with more than MaxLines lines, or with a line longer than
// MaxLineSize. The lines must end in line feeds.
func CheckLines(name string, text []byte) error {
	n := 0
	for line := range bytes.Lines(text) {
		n++
		if n > MaxLines {
			return refusal(fmt.Sprintf("%s has more than %s lines; is it the right file?", name, FormatCount(MaxLines)))
		}
		if len(bytes.TrimSuffix(line, []byte("\n"))) > MaxLineSize {
			return refusal(fmt.Sprintf("%s:%d: this line is longer than %s; split it", name, n, FormatSize(MaxLineSize)))
		}
	}
	return nil
}
