package setup

import (
	"strings"
	"testing"
)

func TestDialogProposesModeSingleWithoutRealServers(t *testing.T) {
	const first = "10.9.0.100:80\n\n10.9.0.3\n"
	for name, c := range map[string]struct {
		disk          fakeDisk
		r             Request
		answers, mode string
	}{
		"accepted":     {answers: first + "\n", mode: "single"},
		"declined":     {answers: first + "both\nall\n", mode: "auto"},
		"only flags":   {r: Request{VirtualAddrs: ListFlag{"10.9.0.100:80"}, Peers: ListFlag{"wendy"}}, answers: "\n", mode: "auto"},
		"present file": {disk: fakeDisk{"/saru.toml": "[share]\nmode = 'forward'"}, answers: first + "\n", mode: "forward"},
	} {
		files, remarks, err := GenerateFiles(t.Context(), newMachine(c.disk), c.r, dialogWithAnswers(c.answers), "/")
		must(t, err)
		mode, _ := readMode(files[saruFileName])
		namesLimit := strings.Contains(strings.Join(remarks, " "), "outgoing connections")
		if mode != c.mode || namesLimit == (mode == "single") {
			t.Errorf("%s: mode %s, want %s; remarks %q", name, mode, c.mode, remarks)
		}
	}
}

func TestProposedModeSingleGivesTheFileOfTheFlag(t *testing.T) {
	generate := func(r Request) string {
		files, _, err := GenerateFiles(t.Context(), newMachine(nil), r, dialogWithAnswers("10.9.0.100:80\n\n10.9.0.3\n\n"), "/")
		must(t, err)
		return string(files[saruFileName])
	}
	if got, want := generate(Request{}), generate(Request{Mode: "single"}); got != want {
		t.Errorf("the dialog gives\n%s\nand the flag\n%s", got, want)
	}
}
