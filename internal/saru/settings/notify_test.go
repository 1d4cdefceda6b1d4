package settings

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"saru/internal/config"
)

func TestNotifySectionIsValidated(t *testing.T) {
	const two = "\n[[share]]\nid = 1\n[[share]]\nid = 2\n"
	for text, want := range map[string]string{
		`run = "true 'a b' $c"`:                        `map["run":["true" "a b" "$c"]] [] VI_1 30s []`,
		`resources = ["no-such::a::b", "/bin/true"]`:   `[["/etc/init.d/no-such" "a" "b"] ["/bin/true"]]`,
		`master = "/no/such"`:                          `"/no/such" is missing or not executable`,
		`run = "a"` + two:                              `map["run":["a"]] [] VI_2 30s`,
		`run = "a"` + two + "[share.notify]\nstop='b'": `map["stop":["b"]] [] VI_2 30s`,
		`resources = ["mon"]` + two:                    "status 2: notify.resources: resources follow one share",
		`resources = ["10.9.0.100/24/eth0"]`:           "move the address to share.addresses",
		`resources = ["d1 mon apache"]`:                "name one script",
		`resources = [""]`:                             "name one script",
		`run = "date >> /tmp/log"`:                     ">> needs a shell",
		`fault = "echo 'a"`:                            "closing quote",
		`user = "no such"`:                             "status 2: notify.user",
		`timeout = "25h"`:                              "use 100ms to 24h",
	} {
		path := filepath.Join(t.TempDir(), "saru.toml")
		if err := os.WriteFile(path, []byte("[notify]\n"+text), 0o600); err != nil {
			t.Fatal(err)
		}
		cfg, err := Read(path)
		got := fmt.Sprintf("status %d: %v", config.ExitStatus(err), err)
		if err == nil {
			n := cfg.Shares[len(cfg.Shares)-1].Notify
			got = fmt.Sprintf("%q %q %s %v %s", n.ProgramByKey, n.ResourceScripts, n.VRRPInstanceName, n.Timeout, n.warnings())
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s:\n got %s\nwant %s", text, got, want)
		}
	}
}

func TestReloadLogsNoCommandLine(t *testing.T) {
	was, is := DefaultFile(), DefaultFile()
	is.Notify.RunCommand, is.Share.Notify = "curl -u secret", &NotifySection{RunCommand: "curl -u secret"}
	if all := ChangedKeys(&was, &is); len(all) != 2 || strings.Contains(fmt.Sprint(all), "secret") {
		t.Errorf("changes: %v", all)
	}
}
