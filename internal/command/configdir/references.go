package configdir

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"saru/health"
	"saru/internal/check/checkspec"
	"saru/internal/checkd/loader"
	"saru/internal/daemon/program"
	"saru/internal/saru/settings"
)

// A Reference is a file that a configuration names, and that is not copied with it.
type Reference struct {
	// Path is absolute, or the name of a program in PATH.
	Path      string `json:"path"`
	IsMissing bool   `json:"missing,omitempty"`
	// Digest is set if all directors need the same content.
	Digest string `json:"digest,omitempty"`
}

// Name returns the path without what may be a secret: a command in wrong quotes is one word.
func (r Reference) Name() string { return program.NameForLog(r.Path) }

// DescribeMissing returns the note about a missing file.
func (r Reference) DescribeMissing() string {
	return r.Name() + ", which the configuration names, is missing or cannot be run"
}

// ListReferences returns the programs, secrets, certificates and the ldirectord.cf that f names,
// ordered by path. cfg is the result of Check.
func (f Files) ListReferences(ctx context.Context, l loader.Loader, dir string, cfg *settings.Config) ([]Reference, error) {
	all := references{}
	for _, s := range cfg.Shares {
		for _, words := range slices.AppendSeq(slices.Clone(s.Notify.ResourceScripts), maps.Values(s.Notify.ProgramByKey)) {
			all.addProgram(words)
		}
	}
	for _, t := range cfg.Trackers {
		if t.Kind == settings.TrackCommand {
			all.addProgram([]string{t.Subject})
		}
	}
	for name, key := range map[string]string{SyncdFile: "sync.key_file", CheckdFile: "cluster.key_file"} {
		own, _ := readValues(f[name])
		if path, _ := own[key].(string); filepath.Clean(path) != filepath.Join(dir, KeyFile) {
			all.addFile(path)
		}
	}
	if f[CheckdFile] != nil {
		path := filepath.Join(dir, CheckdFile)
		l.Files, l.SkipDNSServers = overlayFiles{l.Files, path, f[CheckdFile]}, true
		loaded, err := l.Load(ctx, path)
		if err != nil {
			return nil, err
		}
		all.addCheckdFiles(loaded)
		if path := loaded.LdirectordPath; path != "" {
			text, err := l.Files.ReadFile(path)
			all[path] = Reference{Path: path, IsMissing: err != nil, Digest: fmt.Sprintf("%x", sha256.Sum256(text))}
		}
	}
	var list []Reference
	for _, path := range slices.Sorted(maps.Keys(all)) {
		list = append(list, all[path])
	}
	return list, nil
}

// references maps paths to their entries.
type references map[string]Reference

func (r references) addFile(path string) {
	if _, isKnown := r[path]; !isKnown && path != "" {
		_, err := os.Stat(path)
		r[path] = Reference{Path: path, IsMissing: err != nil}
	}
}

func (r references) addProgram(words []string) {
	if len(words) == 0 {
		return
	}
	if _, isKnown := r[words[0]]; !isKnown {
		_, err := exec.LookPath(words[0])
		r[words[0]] = Reference{Path: words[0], IsMissing: err != nil}
	}
}

func (r references) addCheckdFiles(loaded *loader.LoadedConfig) {
	for _, alert := range loaded.Alerts {
		r.addProgram(alert.Command)
	}
	seen := map[*health.Check]bool{}
	for _, target := range loaded.Probes {
		check := target.Check
		if seen[check] {
			continue
		}
		seen[check] = true
		// Only the paths matter here, and a stand-in for a secret may be invalid.
		checkspec.WithSecrets(check, func(path string) (string, error) {
			r.addFile(path)
			return "x", nil
		})
		if p, is := check.Protocol.(*health.Program); is {
			words, _ := health.SplitCommand(p.Run)
			r.addProgram(words)
		}
		if tls := checkspec.TLSOf(check); tls != nil {
			r.addFile(tls.CA)
			r.addFile(tls.Cert)
			r.addFile(tls.Key)
		}
	}
}
