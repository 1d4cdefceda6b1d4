// Package inherit gives syncd and checkd the directors, the key file and the node's name from
// saru.toml, so that an operator writes them once.
//
// # What must hold
//
//   - A daemon reads the saru.toml in the folder of its own file, and its own keys win.
//   - A saru.toml whose control.expect does not name the daemon changes nothing for it, even
//     if that file is broken. No file of 0.1.0 or 0.2.0 has that key. Only share.full_nat always counts.
//   - Only the keys that are inherited are validated here. The others are saru's matter.
//   - An error is one line that names saru.toml.
//   - Reading does not look at the network, which may come later.
//   - A witness in cluster.join does not count as a director once any director's saru has heard it.
package inherit

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"saru/internal/base/input"
	"saru/internal/config"
)

const (
	saruFileName      = "saru.toml"
	defaultSaruSocket = "/run/saru/saru.sock"
	// maxNodeNameLen is the longest name that all three daemons accept, in bytes.
	maxNodeNameLen = 63
	// maxNodes is membership.MaxNodes.
	maxNodes = 16
)

// Values are what a daemon can take from saru.toml.
type Values struct {
	// Path is the path of saru.toml.
	Path string
	// Node is cluster.node and KeyFile is cluster.key_file. Either may be empty.
	Node, KeyFile string
	// Nodes has the hosts of cluster.join and of cluster.bind, each once. It is never empty.
	Nodes []netip.Addr
	// OwnAddrs has the candidates for this director's address. The first one that the machine
	// has is the address of saru, too. It is never empty.
	OwnAddrs []netip.Addr
	// IsAlone is true if saru has no address at which another director could reach it.
	IsAlone bool
	// witnessFile is "" if the cluster can have no witnesses.
	witnessFile string
}

// A File is saru.toml as it was at one moment, or the reason why it could not be read.
type File struct {
	path string
	text []byte
	err  error
}

// saruKeys holds the keys of saru.toml that matter here.
type saruKeys struct {
	Cluster struct {
		Node, Bind, Quorum string
		Join               []string
		KeyFile            string `toml:"key_file"`
	}
	Control struct {
		Socket string
		Expect []string
	}
}

// PathBeside returns the path of the saru.toml beside a daemon's own file.
func PathBeside(ownPath string) string { return filepath.Join(filepath.Dir(ownPath), saruFileName) }

// Read reads the saru.toml beside a daemon's own file.
func Read(ownPath string) *File {
	f := &File{path: PathBeside(ownPath)}
	f.text, f.err = input.ReadFile(f.path, input.MaxFileSize)
	return f
}

// Path returns the path of saru.toml.
func (f *File) Path() string { return f.path }

// Exists reports whether there is a saru.toml, readable or not.
func (f *File) Exists() bool { return !errors.Is(f.err, fs.ErrNotExist) }

// RefuseAbsence returns an error if the file is missing, unreadable or empty. A daemon that has
// inherited from it must not go back to the defaults at a reload.
func (f *File) RefuseAbsence(daemon string) error {
	err := f.err
	var keys map[string]any
	if err == nil && config.Peek(f.text, &keys) && len(keys) == 0 {
		err = fmt.Errorf("%s is empty", f.path)
	}
	return explainInheritance(err, daemon)
}

func explainInheritance(err error, daemon string) error {
	if err == nil {
		return nil
	}
	return config.Invalidf("%w (%s takes the directors, the key and its name from that file)", err, daemon)
}

var (
	commentPattern = regexp.MustCompile(`#.*`)
	// expectPattern finds control.expect and its value in a file that cannot be parsed.
	expectPattern = regexp.MustCompile(`(?i)\bexpect\b["']?\s*=([^\]=]*)`)
)

// Expects reports whether control.expect names the daemon. An unreadable file counts as naming
// a daemon that has no directors of its own, which would otherwise run alone without a word.
func (f *File) Expects(daemon string, hasOwnDirectors bool) bool {
	if f.err != nil {
		return f.Exists() && !hasOwnDirectors
	}
	var keys saruKeys
	if config.Peek(f.text, &keys) {
		return slices.Contains(keys.Control.Expect, daemon)
	}
	text := commentPattern.ReplaceAll(config.NormalizeText(f.text), nil)
	return slices.ContainsFunc(expectPattern.FindAllSubmatch(text, -1), func(m [][]byte) bool { return strings.Contains(string(m[1]), daemon) })
}

// LeavesOut reports whether the file lists several nodes, and has a control.expect that does not
// name the daemon.
func (f *File) LeavesOut(daemon string) bool {
	var keys saruKeys
	if f.err != nil || !config.Peek(f.text, &keys) || keys.Control.Expect == nil || slices.Contains(keys.Control.Expect, daemon) {
		return false
	}
	v, err := keys.validate()
	return err == nil && len(v.Nodes) > 1
}

// Values validates and returns the values. daemon is the name of the program that asks.
func (f *File) Values(daemon string) (*Values, error) {
	v, err := f.parse()
	return v, explainInheritance(err, daemon)
}

func (f *File) parse() (*Values, error) {
	if f.err != nil {
		return nil, f.err
	}
	var keys saruKeys
	if !config.Peek(f.text, &keys) {
		if err := config.Parse(f.path, string(f.text), new(map[string]any)); err != nil {
			return nil, err
		}
		return nil, fmt.Errorf("%s: a key of [cluster] or [control] has a value of the wrong type; 'saru check' names it", f.path)
	}
	v, err := keys.validate()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", f.path, err)
	}
	v.Path = f.path
	return v, nil
}

func (keys *saruKeys) validate() (*Values, error) {
	c := &keys.Cluster
	v := &Values{Node: c.Node, KeyFile: c.KeyFile}
	if c.Quorum == "majority" {
		v.witnessFile = WitnessFile(cmp.Or(keys.Control.Socket, defaultSaruSocket))
	}
	if c.Node != "" {
		if err := config.CheckName("cluster.node", c.Node, maxNodeNameLen); err != nil {
			return nil, err
		}
	}
	if len(c.Join) > maxNodes {
		return nil, fmt.Errorf("cluster.join names %d nodes; a cluster has at most %d", len(c.Join), maxNodes)
	}
	for _, entry := range c.Join {
		if _, err := v.addNode("cluster.join", entry); err != nil {
			return nil, err
		}
	}
	switch {
	case c.Bind == "auto" && len(c.Join) == 0:
		return nil, errors.New(`cluster.bind = "auto": list all directors in cluster.join, this one too`)
	case c.Bind == "auto":
		v.OwnAddrs = slices.Clone(v.Nodes)
	case c.Bind == "" && len(c.Join) > 0:
		return nil, errors.New(`cluster.bind is not set: give the address that the others reach this node at, or "auto" for its entry in cluster.join`)
	case c.Bind == "":
		loopback := netip.AddrFrom4([4]byte{127, 0, 0, 1})
		v.Nodes = []netip.Addr{loopback}
		v.OwnAddrs = []netip.Addr{loopback}
		v.IsAlone = true
	default:
		own, err := v.addNode("cluster.bind", c.Bind)
		if err != nil {
			return nil, err
		}
		v.OwnAddrs = []netip.Addr{own}
	}
	return v, nil
}

// addNode adds the host of an entry to v.Nodes, and returns it. The entry's port is saru's alone.
func (v *Values) addNode(key, entry string) (netip.Addr, error) {
	host, err := netip.ParseAddr(entry)
	if at, portErr := netip.ParseAddrPort(entry); portErr == nil {
		host, err = at.Addr(), nil
	}
	if err != nil || !host.Is4() || host.IsUnspecified() || host.IsMulticast() {
		return host, fmt.Errorf("%s = %.64q: not the IPv4 address of a node, such as \"10.9.0.2\"", key, entry)
	}
	if !slices.Contains(v.Nodes, host) {
		v.Nodes = append(v.Nodes, host)
	}
	return host, nil
}
