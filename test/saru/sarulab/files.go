package main

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"saru/internal/command/setup"
	"saru/internal/config"
	"saru/internal/saru/settings"
	"saru/test/cluster"
)

// lanFlags are the flags of 'saru init' for a lab on one LAN.
var lanFlags = setup.Request{VirtualAddrs: []string{vip4}, Target: "local"}

// newTemplate returns the files of 'saru init' for a cluster of the listed nodes.
func (l *lab) newTemplate(flags setup.Request, listed []*node, keyFile string) (template *cluster.Template) {
	l.Helper()
	for _, n := range listed {
		flags.Peers = append(flags.Peers, n.addr)
	}
	l.must(inNamespace(listed[0].ns, func() (err error) {
		template, err = cluster.NewTemplate(l.Context(), flags, keyFile)
		return err
	}))
	return template
}

// writeFiles gives all nodes the key and the file of 'saru init', with their own names, addresses
// and sockets. finish makes the further changes to a node's file.
func (l *lab) writeFiles(flags setup.Request, listed []*node, finish func(n *node, text string) string) {
	l.Helper()
	if len(l.nodes) == 0 {
		return
	}
	keyFile := filepath.Join(l.dir, "key")
	template := l.newTemplate(flags, listed, keyFile)
	l.must(os.WriteFile(keyFile, []byte(template.Key), 0o600))
	for _, n := range l.nodes {
		n.conf = filepath.Join(l.dir, n.name+".toml")
		text := template.Text("saru",
			fmt.Sprintf("[cluster]\nbind = %q\nnode = %q\nname = \"lab\"", n.addr, n.name),
			fmt.Sprintf("control.socket = %q", l.dir+"/"+n.name+".sock"))
		l.must(os.WriteFile(n.conf, []byte(finish(n, text)), 0o600))
	}
}

// Tests of defaults and measurements rely on the template. If 'saru init' gets new advice, add its
// key to cluster.DefaultsOnLAN.
func TestTemplateIsTheFileOfInitWithoutItsAdvice(t *testing.T) {
	t.Parallel()
	l := newLab(t, 1, "")
	n := l.nodes[0].withoutFiles()
	keyFile := filepath.Join(filepath.Dir(n.conf), "cluster.key")
	l.must(n.command("init", "--address", vip4, "--interface", "eth0", "--peers", n.addr, "--mode", "flood", "--target", "ipvs", "--ignore", "key"))
	written, err := os.ReadFile(n.conf)
	l.must(err)

	want := settings.DefaultFile()
	l.must(config.Parse("want", fmt.Sprintf("cluster = { bind = 'auto', join = [%q], key_file = %q }\n"+
		"share = { addresses = [%q], interface = 'eth0' }", n.addr, keyFile, vip4), &want))
	for source, text := range map[string]string{
		"the command":  cluster.SetKeys(string(written), cluster.DefaultsOnLAN, "control.expect ="),
		"the template": l.newTemplate(setup.Request{VirtualAddrs: []string{vip4}, Target: "ipvs"}, l.nodes, keyFile).Text("saru"),
	} {
		got := settings.DefaultFile()
		l.must(config.Parse(source, text, &got))
		if !reflect.DeepEqual(got, want) {
			t.Errorf("the file of %s changes other defaults than the cluster's addresses, interface and key:\n%s", source, text)
		}
	}
}
