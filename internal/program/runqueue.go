package program

import (
	"fmt"
	"os"
	"strings"
	"time"
)

// timeInRunQueue returns how long a process and its descendants have waited for a processor
// (Documentation/scheduler/sched-stats.rst). Children may run side by side, so only the one
// that waited longest counts. Those that have ended are not known any more.
func timeInRunQueue(pid int) time.Duration {
	left := 256 // processes, in case the program forks without end
	var visit func(pid string) time.Duration
	visit = func(pid string) time.Duration {
		var running, waiting, children time.Duration
		text, _ := os.ReadFile("/proc/" + pid + "/schedstat")
		_, _ = fmt.Sscan(string(text), &running, &waiting) // a process that is gone has waited for nothing
		text, _ = os.ReadFile("/proc/" + pid + "/task/" + pid + "/children")
		for child := range strings.FieldsSeq(string(text)) {
			if left--; left > 0 {
				children = max(children, visit(child))
			}
		}
		return waiting + children
	}
	return visit(fmt.Sprint(pid))
}
