package configdir

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"saru/internal/base/input"
	"saru/internal/base/private"
	"saru/internal/checkd/loader"
	"saru/internal/checkd/loader/keepalived"
	"saru/internal/config"
	"saru/internal/interdaemon/inherit"
	"saru/internal/saru/settings"
	"saru/internal/seal"
	mirror "saru/internal/syncd/settings"
)

const (
	KeyFile    = "cluster.key"
	CheckdFile = "checkd.toml"
	SyncdFile  = "syncd.toml"
	SaruFile   = "saru.toml"
)

// allFileNames lists the key file, and then the daemons' files in the order in which the
// daemons start.
var allFileNames = []string{KeyFile, CheckdFile, SyncdFile, SaruFile}

// Files maps the names of a director's configuration files, such as "saru.toml", to their
// contents.
type Files map[string][]byte

// Names lists the files in a fixed order.
func (f Files) Names() []string {
	return slices.DeleteFunc(slices.Clone(allFileNames), func(name string) bool { return f[name] == nil })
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

// Read reads those of a director's files that dir has.
func Read(dir string) (Files, error) {
	f := Files{}
	for _, name := range allFileNames {
		path := filepath.Join(dir, name)
		// With Lstat a dangling symbolic link counts as an existing file, so that reading it
		// reports an error.
		_, err := os.Lstat(path)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if f[name], err = input.ReadFile(path, input.MaxFileSize); err != nil {
			return nil, err
		}
	}
	return f, nil
}

// Write puts the files into dir, and returns the names of those that were not there yet.
// If f has no key it gets the one in dir, or a new one.
func (f Files) Write(ctx context.Context, l loader.Loader, dir string) (written []string, err error) {
	have, err := Read(dir)
	if err != nil {
		return nil, err
	}
	if f[KeyFile] == nil {
		f[KeyFile] = have[KeyFile]
		if f[KeyFile] == nil {
			f[KeyFile] = []byte(seal.NewKey() + "\n")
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
		return nil, config.Invalidf("%s has another %s already, so nothing was written; edit the old files, or add --force, which replaces them and keeps them as NAME%s", dir, strings.Join(inTheWay, " and "), OldSuffix)
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	stage, err := os.MkdirTemp(dir, ".init")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(stage)) }()
	if _, err := f.validate(ctx, l, dir, stage); err != nil {
		return nil, err
	}
	return written, f.publish(written, dir, stage)
}

// Check validates the files as Write does, but leaves dir alone. It returns saru's configuration.
// It uses a throwaway key, so that the real one never reaches the temporary folder.
func (f Files) Check(ctx context.Context, l loader.Loader, dir string) (*settings.Config, error) {
	stage, err := os.MkdirTemp("", "saru-init")
	if err != nil {
		return nil, err
	}
	f = maps.Clone(f)
	f[KeyFile] = []byte(seal.NewKey())
	cfg, err := f.validate(ctx, l, dir, stage)
	return cfg, errors.Join(err, os.RemoveAll(stage))
}

// validate gives the daemons' loaders a copy of the files, in the folder stage. It returns saru's
// configuration, or nil if f has none.
func (f Files) validate(ctx context.Context, l loader.Loader, dir, stage string) (cfg *settings.Config, _ error) {
	staged := Files{}
	for _, name := range f.Names() {
		staged[name] = config.NormalizeText(f[name])
		// The closing quote leaves other files alone, such as cluster.key.new.
		for _, quote := range []string{`"`, "'"} {
			staged[name] = bytes.ReplaceAll(staged[name], []byte(filepath.Join(dir, KeyFile)+quote), []byte(filepath.Join(stage, KeyFile)+quote))
		}
		if err := os.WriteFile(filepath.Join(stage, name), staged[name], 0o600); err != nil {
			return nil, err
		}
	}
	// saru.toml comes first, because the other daemons inherit from it.
	for _, name := range slices.Backward(f.Names()) {
		path, text := filepath.Join(stage, name), staged[name]
		var err error
		switch name {
		case CheckdFile:
			// The file may name other files relative to its final path.
			final := filepath.Join(dir, name)
			l.Files = overlayFiles{l.Files, final, text}
			var conf *loader.LoadedConfig
			if conf, err = l.Load(ctx, final); err == nil {
				err = conf.Inherit(inherit.Read(path))
			}
		case SyncdFile:
			// Another key file, such as the default one, may not exist yet.
			_, err = mirror.LoadWithoutKeys(path)
		case SaruFile:
			cfg, err = settings.ReadAndRequirePrerequisites(path)
		}
		if err != nil {
			return nil, NotWrittenError{config.Invalidf("%s", strings.ReplaceAll(err.Error(), stage, dir))}
		}
	}
	return cfg, nil
}

// An overlayFiles adds one file that is not written yet to the real files.
type overlayFiles struct {
	keepalived.Files
	pendingPath string
	pendingText []byte
}

func (o overlayFiles) ReadFile(path string) ([]byte, error) {
	if path == o.pendingPath {
		return o.pendingText, nil
	}
	return o.Files.ReadFile(path)
}

// publish writes the files in stage, then links them into dir. Unlike a rename, a link
// fails if somebody else has made the file meanwhile.
func (f Files) publish(names []string, dir, stage string) error {
	for _, name := range names {
		file, err := os.OpenFile(filepath.Join(stage, name), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, private.Mode)
		if err != nil {
			return err
		}
		_, err = file.Write(f[name])
		if err = errors.Join(err, file.Sync(), file.Close()); err != nil {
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

// NewLoader returns the loader with which this machine validates and converts checkd's files.
func NewLoader() loader.Loader {
	// Without a host name, no name matches this machine.
	host, _ := os.Hostname()
	shortName, _, _ := strings.Cut(host, ".")
	return loader.Loader{Files: loader.OSFiles{}, Resolver: net.DefaultResolver, KeepalivedID: shortName, IsImporting: true}
}

// HistoryFile is the file beside saru.toml in which 'saru push' records what it has pushed.
const HistoryFile = ".pushes"

// InputsFile is the file beside saru.toml in which 'saru init' records the digest of its inputs, and
// then the Digest of its result.
const InputsFile = ".inputs"
