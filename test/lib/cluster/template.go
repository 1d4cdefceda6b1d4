package cluster

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"saru/internal/command/configdir"
	"saru/internal/command/setup"
	"saru/internal/command/setup/machine"
	"saru/internal/command/setup/render"
	"saru/internal/command/setup/request"
)

const keyName = "cluster.key"

// A Template has what 'saru init' writes for a cluster, without the keys that only give advice.
// Those keys then have their defaults, and a release that does not know them reads the files.
// For the same reason the files give the interfaces by name.
type Template struct {
	// Key is the text of the key file.
	Key string
	// texts has the file of each daemon.
	texts map[string]string
}

// Tests search the files for texts such as `target = "local"`, so a template has no decoration.
var (
	commentOrEmptyLine = regexp.MustCompile(`(?m)^(#.*)?\n`)
	paddedKey          = regexp.MustCompile(`(?m)^(\w+) +=`)
)

// NewTemplate runs the part of 'saru init' that makes, validates and writes the files and the key.
// The caller must be in a director's network namespace. The mode is forward unless the flags say
// routed. The files name keyFile, which the caller writes.
//
// The command would go on to 'saru check', which listens to the LAN for seconds. It also sends
// packets and tries the kernel's features, so that a test would not begin on an untouched machine.
func NewTemplate(ctx context.Context, flags request.Request, keyFile string) (*Template, error) {
	dir, err := os.MkdirTemp("", "template")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	var removals []string
	if !flags.IsRouted {
		flags.Mode = "forward"
		flags.IsNotSticky = true
		removals = []string{DefaultsOnLAN, "timing.lease ="}
	}
	files, err := writeInitFiles(ctx, flags, dir)
	if err != nil {
		return nil, fmt.Errorf("saru init: %w", err)
	}
	t := &Template{Key: string(files[keyName]), texts: map[string]string{}}
	for _, daemon := range files.Daemons() {
		text := strings.ReplaceAll(string(files[daemon+".toml"]), filepath.Join(dir, keyName), keyFile)
		text = commentOrEmptyLine.ReplaceAllString(text, "")
		t.texts[daemon] = paddedKey.ReplaceAllString(text, "$1 =")
	}
	if len(t.texts) > 1 {
		// A test chooses which of the other daemons run.
		removals = append(removals, "control.expect =")
	}
	t.texts["saru"] = t.Text("saru", removals...)
	return t, nil
}

func writeInitFiles(ctx context.Context, flags request.Request, dir string) (configdir.Files, error) {
	m, err := machine.Inspect()
	if err != nil {
		return nil, err
	}
	plan, err := setup.Plan(ctx, m, flags, nil, dir)
	if err != nil {
		return nil, err
	}
	files, err := render.Files(plan, dir)
	if err != nil {
		return nil, err
	}
	_, err = files.Write(ctx, m.Loader, dir)
	return files, err
}

// Text returns a daemon's file with the edits of SetKeys.
func (t *Template) Text(daemon string, edits ...string) string {
	return SetKeys(t.texts[daemon], edits...)
}

// Prepare makes the template for Director.Configure on the first director, and writes the key.
// It adds the directors to the flags.
func (c Cluster) Prepare(ctx context.Context, flags request.Request) error {
	flags.Peers = c.listAddrs()
	return c[0].Do(func() error {
		t, err := NewTemplate(ctx, flags, c.KeyFile())
		if err != nil {
			return err
		}
		for _, d := range c {
			d.template = t
		}
		return c[0].WriteFile(keyName, t.Key)
	})
}

// Configure writes the file of saru or of syncd anew, from the template of Cluster.Prepare and the
// edits of SetKeys. The file itself says who the director is and how it reaches the others, so that
// it also fits a syncd without saru.
func (d *Director) Configure(daemon string, edits ...string) error {
	own := fmt.Sprintf("[cluster]\nnode = %q\nbind = %q\njoin = %s", d.Name, d.Addr, List(d.Peers()))
	if daemon == "syncd" {
		own = d.SyncByMulticast()
	}
	return d.WriteFile(daemon+".toml", SetKeys(d.template.Text(daemon, own), edits...))
}

// SyncByMulticast returns the edit with which syncd uses multicast, and needs nothing of saru.toml.
func (d *Director) SyncByMulticast() string {
	return fmt.Sprintf("[sync]\nnode = %q\ninterface = %q\nkey_file = %q", d.Name, d.LANInterface(), d.cluster.KeyFile())
}
