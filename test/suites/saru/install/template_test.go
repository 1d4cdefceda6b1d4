package install

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"saru/internal/command/setup/request"
	"saru/internal/config"
	"saru/internal/saru/settings"
	"saru/test/lib/cluster"
	"saru/test/lib/sarulab"
)

// Tests of defaults and measurements rely on the template. If 'saru init' gets new advice, add its
// key to cluster.DefaultsOnLAN.
func TestTemplateIsTheFileOfInitWithoutItsAdvice(t *testing.T) {
	t.Parallel()
	l := sarulab.New(t, 1, "")
	n := l.Nodes[0].WithoutFiles()
	keyFile := filepath.Join(filepath.Dir(n.Conf), "cluster.key")
	l.Must(n.Command("init", "--address", sarulab.VIP4, "--interface", "eth0", "--peers", n.Addr, "--mode", "forward", "--target", "ipvs", "--ignore", "key"))
	written, err := os.ReadFile(n.Conf)
	l.Must(err)

	want := settings.DefaultFile()
	l.Must(config.Parse("want", fmt.Sprintf("cluster = { bind = 'auto', join = [%q], key_file = %q }\n"+
		"share = { addresses = [%q], interface = 'eth0', mode = 'forward' }", n.Addr, keyFile, sarulab.VIP4), &want))
	for source, text := range map[string]string{
		"the command":  cluster.SetKeys(string(written), cluster.DefaultsOnLAN, "control.expect ="),
		"the template": l.NewTemplate(request.Request{VirtualAddrs: []string{sarulab.VIP4}, Target: "ipvs"}, l.Nodes, keyFile).Text("saru"),
	} {
		got := settings.DefaultFile()
		l.Must(config.Parse(source, text, &got))
		if !reflect.DeepEqual(got, want) {
			t.Errorf("the file of %s changes other defaults than the cluster's addresses, interface and key:\n%s", source, text)
		}
	}
}
