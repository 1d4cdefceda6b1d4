package loader

import (
	"bytes"
	"context"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"saru/internal/base/input"
	"saru/internal/base/printable"
	"saru/internal/checkd/loader/keepalived"
	"saru/internal/checkd/loader/ldirectord"
	"saru/internal/checkd/loader/mon"
	"saru/internal/checkd/names"
	"saru/internal/checkd/settings"
	"saru/internal/config"
	"saru/internal/interdaemon/inherit"
)

// A Loader reads configurations. All its I/O goes through Files, Resolver and Host, except
// that port names come from /etc/services, and the shares with full NAT from saru.toml.
type Loader struct {
	Files    keepalived.Files
	Resolver names.Client
	// Host is the machine that runs the programs. IsOffline leaves it unasked.
	Host
	// Format is one of the formats, or "" to detect it.
	Format string
	// KeepalivedID is keepalived's configuration id.
	KeepalivedID string
	// DirectorIDs sets settings.Report.DirectorIDs.
	DirectorIDs []string

	// IsImporting is true if another program's file is read to be written as TOML, by "checkd
	// import". See settings.File.IsImporting.
	IsImporting bool
	// ReplacesVRRP is true for "saru init". See settings.File.ReplacesVRRP.
	ReplacesVRRP bool

	// SkipDNSServers leaves the names with resolve= without servers. The daemon sets it,
	// because it looks those names up itself.
	SkipDNSServers bool
	// IsOffline looks no name up, and takes a file of no known format for TOML. The result has
	// invented addresses.
	IsOffline bool
}

// A LoadedConfig is an accepted configuration.
type LoadedConfig struct {
	*settings.Settings
	// Text is the content of the file that was named.
	Text []byte
	// File includes the content of an ldirectord.cf that the file names.
	File    *settings.File
	Remarks []string
	// FileRemarks are the first of the Remarks, with their kinds and places. The rest are about DNS.
	FileRemarks []settings.Remark
	// IncompleteErr is set if the file may be half written. Such a file must not replace a table.
	IncompleteErr error

	// LdirectordPath is the path of the ldirectord.cf that was read, if any.
	LdirectordPath string
	// Origins says where the directors, the key and the node's name come from. Inherit sets it.
	Origins []inherit.Origin
}

// Load reads and validates the file called name. Its errors are those of config.Invalidf, with
// one line for each mistake.
func (l *Loader) Load(ctx context.Context, name string) (*LoadedConfig, error) {
	var report settings.Report
	text, err := l.readNonEmpty(name)
	if err != nil {
		return nil, config.Invalidf("%w", err)
	}
	format := l.Format
	if format == "" {
		format = detectFormat(name, text)
	}
	if format == "" && l.IsOffline {
		format = FormatTOML
	}
	host := l.chooseHost()
	f, err := l.parse(name, format, text, host, &report)
	if err != nil {
		return nil, err
	}
	r := &LoadedConfig{Text: text, File: f}
	if format == FormatLdirectord {
		r.LdirectordPath = name
	} else if other := f.LdirectordPath; other != "" {
		if !filepath.IsAbs(other) {
			other = filepath.Join(filepath.Dir(name), other)
		}
		text, err := l.readNonEmpty(other)
		if err != nil {
			return nil, config.Invalidf("%v: %w", f.KeyLine("ldirectord"), err)
		}
		ldirectord.Read(f, other, text, &report)
		r.LdirectordPath, f.LdirectordPath = other, ""
	}
	if report.HasExceededLimit() {
		return nil, report.Err()
	}
	for _, s := range f.Services {
		if f.IsImporting {
			report.EndConnectionsAsBefore(s)
		}
	}
	f.FullNAT = inherit.Read(name).ListFullNATShares()
	resolver := l.Resolver
	if l.IsOffline {
		resolver = new(settings.OfflineResolver)
	}
	if r.Settings, err = f.Build(ctx, resolver, &report); err != nil {
		return nil, err
	}
	// "saru init" makes these remarks itself, once it knows that the services stay.
	if f.IsImporting && !f.ReplacesVRRP {
		RemarkOnGeneralRules(f, r.Services, f.Start, &report)
	}
	if !f.ReplacesVRRP {
		host.RemarkOnRefusedPrograms(&report, f)
	}
	r.FileRemarks = report.ListRemarks()
	r.Remarks = printable.Strings(r.FileRemarks)
	r.IncompleteErr = report.IncompleteErr()
	l.resolveNames(ctx, r)
	return r, nil
}

// readNonEmpty refuses an empty file, because a failed copy must not remove all services.
func (l *Loader) readNonEmpty(name string) ([]byte, error) {
	text, err := l.Files.ReadFile(name)
	if err == nil && len(bytes.TrimSpace(config.NormalizeText(text))) == 0 {
		return nil, fmt.Errorf("%s is empty", name)
	}
	return text, err
}

func (l *Loader) parse(name, format string, text []byte, host Host, report *settings.Report) (*settings.File, error) {
	report.DirectorIDs = l.DirectorIDs
	f := &settings.File{Start: settings.FileLine{File: name}, IsImporting: l.IsImporting, ReplacesVRRP: l.ReplacesVRRP}
	switch format {
	case FormatTOML:
		return settings.Parse(name, text)
	case FormatLdirectord:
		ldirectord.Read(f, name, text, report)
	case FormatKeepalived:
		keepalived.Read(f, name, text, l.KeepalivedID, l.Files, host.Host, report)
	case FormatMon:
		mon.Read(f, name, text, report)
	default:
		if l.ReplacesVRRP {
			return nil, config.Invalidf("%s: unknown format; name a keepalived.conf, ha.cf, ldirectord.cf or mon.cf; "+
				"for the rules of ipvsadm-save, use --from ipvs on a director that has loaded them", name)
		}
		return nil, config.Invalidf("%s: unknown format; use --format with toml, ldirectord, keepalived or mon", name)
	}
	return f, nil
}

func (l *Loader) chooseHost() Host {
	if l.IsOffline {
		return Host{}
	}
	return l.Host.limitWaiting()
}

// OSFiles is the machine's file system.
type OSFiles struct{}

// ReadFile reads a configuration within the limits of package input.
func (OSFiles) ReadFile(name string) ([]byte, error) {
	text, err := input.ReadFile(name, input.MaxFileSize)
	if err != nil {
		return nil, err
	}
	return text, input.CheckLines(name, config.NormalizeText(text))
}

// Glob is input.Glob.
func (OSFiles) Glob(pattern string) ([]string, error) { return input.Glob(pattern) }

// The formats.
const (
	FormatTOML       = "toml"
	FormatLdirectord = "ldirectord"
	FormatKeepalived = "keepalived"
	FormatMon        = "mon"
)

// formatSignatures match lines that only one format has.
var formatSignatures = []struct {
	format string
	line   *regexp.Regexp
}{
	{FormatTOML, regexp.MustCompile(`^(\[+\s*(service|alert|check)\s*[\].]|ldirectord\s*=)`)},
	{FormatLdirectord, regexp.MustCompile(`(?i)^(virtual6?|real6?|checktimeout|checkinterval|quiescent|autoreload)[\s\pZ]*=`)},
	{FormatKeepalived, regexp.MustCompile(`^(virtual_server|global_defs|vrrp_|include\s)`)},
	{FormatMon, regexp.MustCompile(`^(hostgroup|watch|mondir|alertdir)\b`)},
}

// detectFormat returns a file's format, or "". Its content counts before its name, except
// for *.toml.
func detectFormat(name string, text []byte) string {
	if filepath.Ext(name) == ".toml" {
		return FormatTOML
	}
	for _, line := range settings.Lines(name, text) {
		line = strings.TrimLeftFunc(line, settings.IsBlank)
		if len(line) < len("watch") || line[0] == '#' {
			continue
		}
		for _, s := range formatSignatures {
			if s.line.MatchString(line) {
				return s.format
			}
		}
	}
	for _, s := range formatSignatures {
		if strings.HasPrefix(filepath.Base(name), s.format+".") {
			return s.format
		}
	}
	return ""
}

// resolveNames fills in the servers of the lines with resolve=. A name that fails is only
// remarked on, because the daemon starts without it too.
func (l *Loader) resolveNames(ctx context.Context, r *LoadedConfig) {
	endpoints := map[names.Query][]names.Endpoint{}
	if !l.SkipDNSServers && !l.IsOffline {
		answers := names.NewResolver(l.Resolver, r.DNS.Servers).LookupAll(ctx, r.DNSQueries)
		for _, q := range r.DNSQueries {
			a, leftOut := r.FilterDNSAnswer(q, answers[q])
			r.Remarks = append(r.Remarks, leftOut...)
			endpoints[q] = a.Endpoints
			if a.Err != nil {
				r.Remarks = append(r.Remarks, fmt.Sprintf("cannot resolve %v: %v; checkd keeps asking while it runs", q, a.Err))
			}
		}
	}
	r.Settings = r.WithDNSServers(endpoints, nil)
	for _, text := range r.UnusableEndpointReasons {
		if !slices.Contains(r.Remarks, text) {
			r.Remarks = append(r.Remarks, text)
		}
	}
}
