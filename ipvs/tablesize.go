package ipvs

import (
	"os"
	"path/filepath"
)

// TableGrows reports whether the kernel resizes its connection table by itself, as Linux
// 7.1 does. Info.TableSize is then the present size, 0 before the first service. The
// table grows to 2^conn_tab_bits buckets at most.
func TableGrows() bool {
	_, err := os.Stat(filepath.Join(sysctlDir, "conn_lfactor"))
	return err == nil
}
