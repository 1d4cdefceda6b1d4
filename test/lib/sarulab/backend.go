package sarulab

import (
	"os"
	"regexp"
	"strings"

	"saru/internal/saru/api"
	kernel "saru/test/lib/lab"
)

// AwaitBackend waits until n admits packets by a backend, for a reason that has the text why.
func (n *Node) AwaitBackend(backend, why string) {
	n.Helper()
	n.AwaitStatus("it serves by "+backend,
		func(st *api.Status) bool {
			return st.Filter.Backend == backend && strings.Contains(st.Filter.BackendReason, why)
		},
		func(st *api.Status) bool {
			return st.Filter.IsIntact && st.Share.OpenBuckets != 0 && st.Share.LeaseLeftMS != 0
		})
}

func markedKeys(b kernel.Backend) string {
	return strings.ReplaceAll(b.ConfigLines(), "\n", " # under test\n")
}

var shareSection = regexp.MustCompile(`(?m)^\[+share\]+\n(?:[^\[\n].*\n|\n)*`)

var (
	testedBackendLine  = regexp.MustCompile(`(?m)^.* # under test\n`)
	otherModeThanFlood = regexp.MustCompile(`mode *= *.(forward|single)`)
)

func withoutTestedBackend(conf []byte) string { return string(testedBackendLine.ReplaceAll(conf, nil)) }

// useTestedBackend puts the test's backend into each share that has a filter and names no backend.
// It returns the backend that status must then name, or "" if it left the choice to the test.
func (n *Node) useTestedBackend() kernel.Backend {
	n.nameLabDefaults()
	conf, err := os.ReadFile(n.Conf)
	// Mode routed has no filter.
	if err != nil || strings.Contains(string(conf), `mode = "routed"`) {
		return ""
	}
	b := kernel.TestedBackend(n.T.Name())
	if otherModeThanFlood.Match(conf) || len(shareSection.FindAll(conf, 2)) > 1 { // XDP is for one share of mode flood
		b = b.WithoutXDP()
	}
	lines := markedKeys(b)
	n.Must(os.WriteFile(n.Conf, []byte(shareSection.ReplaceAllStringFunc(withoutTestedBackend(conf), func(section string) string {
		if strings.Contains(section, "backend") || strings.Contains(section, "routed") || strings.Contains(section, "spread") {
			b = ""
			return section
		}
		return strings.Replace(section, "\n", "\n"+lines, 1)
	})), 0o600))
	return b
}
