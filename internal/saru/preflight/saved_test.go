package preflight

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"saru/internal/daemon/checklist"
)

func TestRemedyForSavedTablesLeavesOperatorsTables(t *testing.T) {
	const operatorsTables = "table inet filter {\n\tchain input {\n\t}\n}\ntable inet saru_bans {\n}\n"
	const saved = "table netdev saru-2_forward {\n\tchain ingress {\n\t}\n}\n" + operatorsTables + "table inet saru {\n}\ntable ip syncd0 {\n}\n"
	file := filepath.Join(t.TempDir(), "nftables.conf")
	if err := os.WriteFile(file, []byte(saved), 0o600); err != nil {
		t.Fatal(err)
	}
	note := func(l *checklist.List) { noteSavedTables(l, file) }
	_, remedy, _ := strings.Cut(printItems(note), "with:")
	out, err := exec.Command("sh", "-c", remedy).CombinedOutput()
	if left, _ := os.ReadFile(file); err != nil || string(left) != operatorsTables || printItems(note) != "" {
		t.Errorf("%s: %v, %s; left:\n%s", remedy, err, out, left)
	}
}

func TestPackagedScriptKnowsOwnTables(t *testing.T) {
	const script = "../../../packaging/nftables/load-firewall"
	if text, _ := os.ReadFile(script); !strings.Contains(string(text), ownTableNames) {
		t.Errorf("%s knows other tables", script)
	}
}
