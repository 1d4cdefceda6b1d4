package memlimit

import (
	"sync"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

// Bytes returns the machine's memory, or the limit of the process's cgroup if that is lower. It
// always returns its first result, so a balloon driver cannot change a default at a reload.
func Bytes() uint64 { return readOnce() }

var readOnce = sync.OnceValue(func() uint64 {
	// The call fails only where sysinfo(2) is forbidden. The result 0 then selects the least sizes.
	machine, _ := memlimit.FromSystem()
	if group, err := memlimit.FromCgroup(); err == nil {
		return min(machine, group)
	}
	return machine
})
