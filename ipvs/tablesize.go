package ipvs

import (
	"os"
	"path/filepath"
)

// TableGrows reports whether the kernel resizes its connection table by itself, as Linux
// 7.1 does. Info.TableSize is then the present size, 0 before the first service, and no
// reason to change conn_tab_bits.
func TableGrows() bool {
	_, err := os.Stat(filepath.Join(sysctlDir, "conn_lfactor"))
	return err == nil
}
