package setup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"saru/internal/checkd/loader/keepalived"
	"saru/internal/config"
	"saru/internal/saru/settings"
	"saru/internal/seal"
	mirror "saru/internal/syncd/settings"
)

const (
	keyFile    = "cluster.key"
	checkdFile = "checkd.toml"
	syncdFile  = "syncd.toml"
	saruFile   = "saru.toml"
)

// allFiles is in the order in which the daemons start.
var allFiles = []string{keyFile, checkdFile, syncdFile, saruFile}

// Files are the contents of a director's folder, by name.
type Files map[string][]byte

// Names lists the files in a fixed order.
func (f Files) Names() []string {
	return slices.DeleteFunc(slices.Clone(allFiles), func(name string) bool { return f[name] == nil })
}

// Daemons lists the programs that f configures, in the order in which they start.
func (f Files) Daemons() (all []string) {
	for _, name := range f.Names() {
		if daemon, ok := strings.CutSuffix(name, ".toml"); ok {
			all = append(all, daemon)
		}
	}
	return all
}

func readFiles(dir string) (Files, error) {
	f := Files{}
	for _, name := range allFiles {
		path := filepath.Join(dir, name)
		_, err := os.Lstat(path) // a dangling link is an error, not a free name
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if f[name], err = os.ReadFile(path); err != nil {
			return nil, err
		}
	}
	return f, nil
}

// Write puts the files into dir, and returns the names of those that were not there yet.
// If f has no key it gets the one in dir, or a new one.
func (f Files) Write(ctx context.Context, m *Machine, dir string) (written []string, err error) {
	have, err := readFiles(dir)
	if err != nil {
		return nil, err
	}
	if f[keyFile] == nil {
		if f[keyFile] = have[keyFile]; f[keyFile] == nil {
			f[keyFile] = []byte(seal.NewKey() + "\n")
		}
	}
	var inTheWay []string
	for _, name := range f.Names() {
		if have[name] == nil {
			written = append(written, name)
		} else if !bytes.Equal(have[name], f[name]) {
			inTheWay = append(inTheWay, name)
		}
	}
	if len(inTheWay) > 0 {
		return nil, config.Invalidf("%s has another %s already, so nothing was written; move the old files away, or edit them", dir, strings.Join(inTheWay, " and "))
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	stage, err := os.MkdirTemp(dir, ".init")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(stage)) }()
	if err := f.validate(ctx, m, dir, stage); err != nil {
		return nil, err
	}
	return written, f.publish(written, dir, stage)
}

// Check validates the files as Write does, but leaves dir alone. It uses a throwaway key,
// so that the real one never reaches the temporary folder.
func (f Files) Check(ctx context.Context, m *Machine, dir string) error {
	stage, err := os.MkdirTemp("", "saru-init")
	if err != nil {
		return err
	}
	f = maps.Clone(f)
	f[keyFile] = []byte(seal.NewKey())
	return errors.Join(f.validate(ctx, m, dir, stage), os.RemoveAll(stage))
}

// validate gives the daemons' loaders a copy of the files, in the folder stage.
func (f Files) validate(ctx context.Context, m *Machine, dir, stage string) error {
	for _, name := range f.Names() {
		path := filepath.Join(stage, name)
		text := bytes.ReplaceAll(config.NormalizeText(f[name]), []byte(filepath.Join(dir, keyFile)), []byte(filepath.Join(stage, keyFile)))
		err := os.WriteFile(path, text, 0o600)
		if err != nil {
			return err
		}
		switch name {
		case checkdFile:
			l, final := m.Loader, filepath.Join(dir, name) // it may name files beside itself
			l.Files = overlay{l.Files, final, text}
			_, err = l.Load(ctx, final)
		case syncdFile:
			if bytes.Contains(text, []byte(stage)) { // the default key file may not exist yet
				_, err = mirror.Load(path)
			}
		case saruFile:
			_, err = settings.Load(path)
		}
		if err != nil {
			return config.Invalidf("nothing was written: %s", strings.ReplaceAll(err.Error(), stage, dir))
		}
	}
	return nil
}

// An overlay adds a file that is not written yet.
type overlay struct {
	keepalived.Files
	path string
	text []byte
}

func (o overlay) ReadFile(path string) ([]byte, error) {
	if path == o.path {
		return o.text, nil
	}
	return o.Files.ReadFile(path)
}

// publish writes the files in stage, then links them into dir. Unlike a rename, a link
// fails if somebody else has made the file meanwhile.
func (f Files) publish(names []string, dir, stage string) error {
	for _, name := range names {
		mode := fs.FileMode(0o644)
		if name == keyFile || name == checkdFile || bytes.Contains(f[name], []byte(notifyHeader)) { // checks and commands may have passwords
			mode = 0o600
		}
		file, err := os.Create(filepath.Join(stage, name))
		if err != nil {
			return err
		}
		_, err = file.Write(f[name])
		if err = errors.Join(err, file.Chmod(mode), file.Sync(), file.Close()); err != nil {
			return err
		}
	}
	for _, name := range names {
		if err := os.Link(filepath.Join(stage, name), filepath.Join(dir, name)); err != nil {
			return fmt.Errorf("write %s: %w", name, err)
		}
	}
	return nil
}
