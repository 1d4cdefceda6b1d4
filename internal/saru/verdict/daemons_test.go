package verdict

import (
	"testing"

	"saru/internal/saru/fault"
)

func TestDaemonThatIsGoneIsOneProblem(t *testing.T) {
	for gone, missed := range map[fault.Source]fault.Source{fault.SourceSyncd: fault.SourceSyncdPeers, fault.SourceCheckdState: fault.SourceCheckdPeers} {
		s := healthyShare()
		for _, m := range s.Members {
			m.Report.Daemons = []string{"syncd", "checkd"}
		}
		for _, m := range s.Members[1:] {
			m.Report.AddFaults([]fault.Fault{{Source: missed, Message: "does not hear d1"}})
		}
		if v := Decide(s); len(v.Problems) != 1 || v.Problems[0].Kind != missed.String() {
			t.Errorf("the daemons do not hear each other: %+v", v.Problems)
		}
		s.Members[0].Report.AddFaults([]fault.Fault{{Source: gone, Message: "does not answer"}})
		if v := Decide(s); len(v.Problems) != 1 || v.Problems[0].Kind != gone.String() {
			t.Errorf("the daemon of d1 is gone: %+v", v.Problems)
		}
	}
}
