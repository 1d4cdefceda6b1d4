package mode_test

import (
	"errors"
	"strings"
	"testing"

	"saru/internal/command/configdir"
	"saru/internal/command/setup/request"
	"saru/test/lib/fixture/setuptest"
)

func TestDialogProposesModeSingleWithoutRealServers(t *testing.T) {
	const first = "10.9.0.100:80\n\n10.9.0.3\n"
	for name, c := range map[string]struct {
		disk          setuptest.FakeDisk
		r             request.Request
		answers, mode string
	}{
		"accepted":     {answers: first + "\n", mode: "single"},
		"declined":     {answers: first + "both\nall\n", mode: "forward"},
		"only flags":   {r: request.Request{VirtualAddrs: request.ListFlag{"10.9.0.100:80"}, Peers: request.ListFlag{"wendy"}}, answers: "all\n", mode: "single"},
		"present file": {disk: setuptest.FakeDisk{"/saru.toml": "[share]\nmode = 'forward'\ntarget = 'local'"}, answers: first + "\n", mode: "forward"},
	} {
		files, remarks, err := setuptest.GenerateFiles(t.Context(), setuptest.NewMachine(c.disk), c.r, setuptest.DialogWithAnswers(c.answers), "/")
		must(t, err)
		mode, _ := files.ReadMode()
		namesLimit := strings.Contains(strings.Join(remarks, " "), "outgoing connections")
		if mode != c.mode || namesLimit == (mode == "single") {
			t.Errorf("%s: mode %s, want %s; remarks %q", name, mode, c.mode, remarks)
		}
	}
}

func TestProposedModeSingleGivesTheFileOfTheFlag(t *testing.T) {
	generate := func(r request.Request) string {
		files, _, err := setuptest.GenerateFiles(t.Context(), setuptest.NewMachine(nil), r, setuptest.DialogWithAnswers("10.9.0.100:80\n\n10.9.0.3\n\n"), "/")
		must(t, err)
		return string(files[configdir.SaruFile])
	}
	if got, want := generate(request.Request{}), generate(request.Request{Mode: "single"}); got != want {
		t.Errorf("the dialog gives\n%s\nand the flag\n%s", got, want)
	}
}

func TestModeFollowsTheKindOfClusterAndThePresentFile(t *testing.T) {
	direct, local := setuptest.RequestFor("10.9.0.100:80", "10.9.0.21"), setuptest.RequestFor("10.9.0.100:6379", "")
	nat := setuptest.RequestFor("10.9.0.100:80", "192.168.6.21")
	nat.NATGateway = "192.168.6.1"
	converted := request.Request{ConvertFrom: "k"}
	sticky := func(r request.Request) request.Request {
		r.IsSticky = true
		return r
	}
	inMode := func(r request.Request, mode string) request.Request {
		r.Mode = mode
		return r
	}
	const proxies, mac = "target = 'local'\n", "mac = '02:00:00:00:00:01'\n"
	for _, c := range []struct {
		r                    request.Request
		present, mode, wants string
	}{
		{r: direct, mode: "forward", wants: "!mac ="},
		{r: local, mode: "single", wants: "failback = false"},
		{r: setuptest.RequestFor("10.9.0.100:5432", "127.0.0.1"), mode: "single", wants: "prefer"},
		{r: nat, mode: "single", wants: "failback = true"},
		{r: converted, mode: "single", wants: "failback = true"},
		{r: sticky(local), mode: "forward", wants: "src-addr"},
		{r: sticky(nat), mode: "single"},
		{r: sticky(converted), mode: "single"},

		{r: direct, present: "interface = 'eth0'", mode: "forward", wants: "!flood"},
		{r: direct, present: "mode = 'auto'\naddresses = ['10.9.0.100']\n" + mac, mode: "forward", wants: `mac = "02:00:00:00:00:01"`},
		{r: direct, present: "mode = 'auto'\naddresses = ['10.9.0.100']", mode: "forward", wants: `mac = "02:00:5e:00:01:01"`},
		{r: direct, present: mac, mode: "flood", wants: "every host of the VLAN"},
		{r: inMode(direct, "flood"), mode: "flood", wants: "every host of the VLAN"},
		{r: inMode(direct, "Auto"), mode: "forward", wants: "!mac ="},
		{r: direct, present: "mode = 'forward'\nbuckets = 'wrong'", mode: "forward"},
		{r: direct, present: "mode = 'single'", mode: "single"},
		{r: direct, present: "mode = 'routed'", mode: "forward", wants: "add --mode routed"},
		{r: direct, present: proxies, mode: "forward", wants: "add --mode single"},
		{r: local, present: proxies + mac, mode: "flood", wants: "!src-addr"},
		{r: local, present: proxies + "mode = 'auto'\nsense = 'src-addr'", mode: "forward", wants: "src-addr"},
		{r: local, present: "mode = 'auto'", mode: "single", wants: "add --mode forward"},
		{r: sticky(local), present: proxies + "mode = 'single'", mode: "forward"},
		{r: nat, present: mac, mode: "flood", wants: "the mode stays flood"},
		{r: nat, present: "mode = 'auto'", mode: "single"},
		{r: converted, present: "mode = 'auto'", mode: "forward", wants: "the mode stays forward"},
		{r: request.Request{ConvertFrom: "k", WantsNewFiles: true}, present: "mode = 'auto'", mode: "single", wants: "add --mode forward"},
	} {
		disk := setuptest.FakeDisk{"k": setuptest.FormatInstance("A", "10.9.0.100") + setuptest.VirtualServer}
		if c.present != "" {
			disk["/etc/saru/saru.toml"] = "[share]\n" + c.present
		}
		setuptest.CheckNewCluster(t, setuptest.NewMachine(disk), c.r, `mode = "`+c.mode+`"`, c.wants)
	}
	old := setuptest.NewMachine(nil)
	old.TryForwarding = func() error { return errors.New("no cls_bpf") }
	setuptest.CheckNewCluster(t, old, direct, "error: mode forward does not work on this kernel: no cls_bpf; add --mode single")
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
