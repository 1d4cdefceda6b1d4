package loader

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
)

const maxFileSize = 32 << 20

// Disk is the machine's file system.
type Disk struct{}

// ReadFile reads a file of at most 32 MiB.
func (Disk) ReadFile(name string) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, maxFileSize+1))
	if len(text) > maxFileSize {
		return nil, fmt.Errorf("%s is larger than %d MiB", name, maxFileSize>>20)
	}
	return text, err
}

// Glob is filepath.Glob.
func (Disk) Glob(pattern string) ([]string, error) { return filepath.Glob(pattern) }
