package tablesize

import (
	"os"
	"strings"
	"testing"
)

func TestAdviceKnowsOptionThatIsSetAlready(t *testing.T) {
	etc, lib := t.TempDir(), t.TempDir()
	for _, step := range []struct{ path, text, want string }{
		{lib + "/other.conf", "# options ip_vs conn_tab_bits=20\noptions ip_vs_sh conn_tab_bits=20\n", "set 'options"},
		{lib + "/ip_vs.conf", "# A comment.\noptions ip_vs conn_tab_bits=20\n", lib + "/ip_vs.conf already sets conn_tab_bits=20, which takes effect at the next boot"},
		{etc + "/ip_vs.conf", "", "set 'options"},
		{etc + "/ip_vs.conf", "options ip_vs conn_tab_bits=12\n", "set 'options"},
	} {
		if err := os.WriteFile(step.path, []byte(step.text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := adviseGrowth(4096, []string{etc, lib}); !strings.HasPrefix(got, step.want) {
			t.Errorf("with %q in %s: %s", step.text, step.path, got)
		}
	}
}
