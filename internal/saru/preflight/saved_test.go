package preflight

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"saru/internal/daemon/checklist"
	"saru/internal/saru/preflight/firewall"
)

const (
	operatorsTables = "table inet filter {\n\tchain input {\n\t}\n}\ntable inet saru_bans {\n}\n"
	saved           = "table netdev saru-2_forward {\n\tchain ingress {\n\t}\n}\n" + operatorsTables + "table inet saru {\n}\ntable ip syncd0 {\n}\n"
)

func TestPrintedCommandSavesOnlyOperatorsTables(t *testing.T) {
	render, _ := firewall.RendererFor("nft")
	command := regexp.MustCompile(`\{ echo flush.*\}`).FindString(render(new(firewall.Plan)))
	out, err := exec.Command("sh", "-c", `nft() { printf %s "$0"; }; `+command, saved).CombinedOutput()
	if err != nil || string(out) != "flush ruleset\n"+operatorsTables {
		t.Errorf("%s: %v, printed:\n%s", command, err, out)
	}
}

func TestRemedyForSavedTablesLeavesOperatorsTables(t *testing.T) {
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
	if text, _ := os.ReadFile(script); !strings.Contains(string(text), firewall.OwnTableNames) {
		t.Errorf("%s knows other tables", script)
	}
}
