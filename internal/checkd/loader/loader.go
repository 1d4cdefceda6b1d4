package loader

import (
	"bytes"
	"context"
	"fmt"
	"path/filepath"

	"saru/internal/checkd/loader/keepalived"
	"saru/internal/checkd/loader/ldirectord"
	"saru/internal/checkd/loader/mon"
	"saru/internal/checkd/settings"
	"saru/internal/config"
)

// A Loader reads configurations. All its I/O goes through Files and Resolver, except
// that port names come from /etc/services.
type Loader struct {
	Files    keepalived.Files
	Resolver settings.Resolver
	Format   string // "" to detect it
	ID       string // keepalived's configuration id

	Converting bool // see settings.File

	// DeferNames leaves the names with resolve= without servers. The daemon follows them itself.
	DeferNames bool
}

// A Result is an accepted configuration.
type Result struct {
	*settings.Settings
	File    *settings.File // includes the content of an ldirectord.cf that it names
	Remarks []string

	Ldirectord string // the path of the ldirectord.cf that was read, if any
}

// Load reads and validates the file called name. Its errors are config.Invalidf, with one
// line for each mistake.
func (l *Loader) Load(ctx context.Context, name string) (*Result, error) {
	var report settings.Report
	text, err := l.read(name)
	if err != nil {
		return nil, config.Invalidf("%w", err)
	}
	format := l.Format
	if format == "" {
		format = detect(name, text)
	}
	f, err := l.parse(name, format, text, &report)
	if err != nil {
		return nil, err
	}
	r := &Result{File: f}
	if format == Ldirectord {
		r.Ldirectord = name
	} else if other := f.Ldirectord; other != "" {
		if !filepath.IsAbs(other) {
			other = filepath.Join(filepath.Dir(name), other)
		}
		text, err := l.read(other)
		if err != nil {
			return nil, config.Invalidf("%v: %w", f.At("ldirectord"), err)
		}
		ldirectord.Read(f, other, text, &report)
		r.Ldirectord, f.Ldirectord = other, ""
	}
	if r.Settings, err = f.Build(ctx, l.Resolver, &report); err != nil {
		return nil, err
	}
	r.Remarks = report.Remarks()
	l.resolveNames(ctx, r)
	return r, nil
}

// read refuses an empty file: a failed copy must not remove all services.
func (l *Loader) read(name string) ([]byte, error) {
	text, err := l.Files.ReadFile(name)
	if err == nil && len(bytes.TrimSpace(config.NormalizeText(text))) == 0 {
		return nil, fmt.Errorf("%s is empty", name)
	}
	return text, err
}

func (l *Loader) parse(name, format string, text []byte, report *settings.Report) (*settings.File, error) {
	f := &settings.File{Origin: settings.Origin{Start: settings.Place{File: name}}, Converting: l.Converting}
	switch format {
	case TOML:
		return settings.Parse(name, text)
	case Ldirectord:
		ldirectord.Read(f, name, text, report)
	case Keepalived:
		keepalived.Read(f, name, text, l.ID, l.Files, report)
	case Mon:
		mon.Read(f, name, text, report)
	default:
		return nil, config.Invalidf("%s: unknown format; use --format with toml, ldirectord, keepalived or mon", name)
	}
	return f, nil
}
