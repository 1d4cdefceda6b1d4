package sarulab

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"saru/internal/command/setup/request"
	"saru/test/lib/cluster"
)

// lanFlags are the flags of 'saru init' for a lab on one LAN.
var lanFlags = request.Request{VirtualAddrs: []string{VIP4}, Target: "local"}

// NewTemplate returns the files of 'saru init' for a cluster of the listed nodes.
func (l *Lab) NewTemplate(flags request.Request, listed []*Node, keyFile string) (template *cluster.Template) {
	l.Helper()
	for _, n := range listed {
		flags.Peers = append(flags.Peers, n.Addr)
	}
	l.Must(InNamespace(listed[0].NS, func() (err error) {
		template, err = cluster.NewTemplate(l.Context(), flags, keyFile)
		return err
	}))
	return template
}

// writeFiles gives all nodes the key and the file of 'saru init', with their own names, addresses
// and sockets. finish makes the further changes to a node's file.
func (l *Lab) writeFiles(flags request.Request, listed []*Node, finish func(n *Node, text string) string) {
	l.Helper()
	if len(l.Nodes) == 0 {
		return
	}
	keyFile := filepath.Join(l.Dir, "key")
	template := l.NewTemplate(flags, listed, keyFile)
	// Tests write the mode into the text. Where they do not, nameLabDefaults does.
	removeMode := "share.mode ="
	if flags.IsRouted {
		removeMode = ""
	}
	l.Must(os.WriteFile(keyFile, []byte(template.Key), 0o600))
	for _, n := range l.Nodes {
		n.Conf = filepath.Join(l.Dir, n.Name+".toml")
		text := template.Text("saru", removeMode,
			fmt.Sprintf("[cluster]\nbind = %q\nnode = %q\nname = \"lab\"", n.Addr, n.Name),
			fmt.Sprintf("control.socket = %q", l.Dir+"/"+n.Name+".sock"))
		l.Must(os.WriteFile(n.Conf, []byte(finish(n, text)), 0o600))
	}
}

var (
	labDefaultLine     = regexp.MustCompile(`(?m)^.* # the lab's default\n`)
	modeKeyPattern     = regexp.MustCompile(`(?m)^mode *=`)
	failbackKeyPattern = regexp.MustCompile(`(?m)^failback *=`)
)

// nameLabDefaults gives each share a mode in which all directors are active, and the failback that it
// would have with IPVS, unless the test names them. The servers on the lab's directors stand in for IPVS.
func (n *Node) nameLabDefaults() {
	conf, err := os.ReadFile(n.Conf)
	if err != nil || n.HasOwnDefaults {
		return
	}
	text := shareSection.ReplaceAllStringFunc(labDefaultLine.ReplaceAllString(string(conf), ""), func(section string) string {
		if !failbackKeyPattern.MatchString(section) {
			section = strings.Replace(section, "\n", "\nfailback = true # the lab's default\n", 1)
		}
		if !modeKeyPattern.MatchString(section) {
			section = strings.Replace(section, "\n", fmt.Sprintf("\nmode = %q # the lab's default\n", cluster.ChooseActiveMode(string(conf))), 1)
		}
		return section
	})
	if text != string(conf) {
		n.Must(os.WriteFile(n.Conf, []byte(text), 0o600))
	}
}

func (l *Lab) WriteBesideConfig(name, text string) {
	l.Must(os.WriteFile(filepath.Join(l.Dir, name), []byte(text), 0o600))
}

func (l *Lab) ClusterKey() string {
	b, err := os.ReadFile(l.Dir + "/key")
	l.Must(err)
	return strings.TrimSpace(string(b))
}

// WithoutFiles returns the director with the path of a configuration in a folder that does not
// exist yet.
func (n *Node) WithoutFiles() *Node {
	fresh := *n
	fresh.HasOwnDefaults = true
	fresh.Conf = filepath.Join(n.TempDir(), "etc", "saru.toml")
	return &fresh
}

// AppendTrackerConfig adds sections to the configuration of n. DIR stands for the lab's directory, and
// NODE for n's name.
func (n *Node) AppendTrackerConfig(text string) {
	n.Helper()
	text = regexp.MustCompile("DIR|NODE").ReplaceAllStringFunc(text, func(word string) string {
		return map[string]string{"DIR": n.Dir, "NODE": n.Name}[word]
	})
	n.EditOwnConfig("[timing]", text+"\n[timing]")
}

func (n *Node) WriteTrackedFile(suffix, text string) {
	n.Helper()
	n.Must(os.WriteFile(filepath.Join(n.Dir, n.Name+suffix), []byte(text), 0o600))
}
