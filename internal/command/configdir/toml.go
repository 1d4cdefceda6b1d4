package configdir

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"saru/internal/config"
	"saru/internal/saru/settings"
)

// PeekShares returns the sections of saru.toml in the file's order, or none if it is not valid.
func (f Files) PeekShares() (*settings.ClusterSection, []settings.ShareSection) {
	var one settings.File
	var several struct {
		Cluster settings.ClusterSection
		Share   []settings.ShareSection
	}
	if text := f[SaruFile]; config.HasArray(text, "share") {
		config.Peek(text, &several)
	} else if config.Peek(text, &one) {
		return &one.Cluster, []settings.ShareSection{one.Share}
	}
	return &several.Cluster, several.Share
}

// ReadMode returns share.mode of the first share, or its default.
func (f Files) ReadMode() (mode string, hasShare bool) {
	shares := f.PeekKindsOfShares()
	if len(shares) == 0 {
		return "", false
	}
	return shares[0].Mode, true
}

// PeekKindsOfShares returns the mode, the target and the sense of each share, even
// if other keys are wrong.
func (f Files) PeekKindsOfShares() (all []settings.ShareSection) {
	type keys struct {
		Mode, Target, Sense string
		FullNAT             bool `toml:"full_nat"`
		Inside              *settings.InsideSection
	}
	for _, k := range config.PeekShares[keys](f[SaruFile]) {
		s := settings.ShareSection{Mode: k.Mode, TrafficTarget: k.Target, HashedField: k.Sense, FullNAT: k.FullNAT, Inside: k.Inside}
		s.Mode = s.ChooseMode()
		all = append(all, s)
	}
	return all
}

// Sections has the parts of saru.toml that may differ between the files of a pair.
type Sections struct {
	Peers    []string
	Shares   []settings.ShareSection
	Trackers []settings.TrackSection
}

// PeekSections returns no shares if saru.toml is no valid TOML.
func (f Files) PeekSections() Sections {
	var file struct {
		Cluster struct{ Join []string }
		Track   []settings.TrackSection
	}
	config.Peek(f[SaruFile], &file)
	return Sections{file.Cluster.Join, config.PeekShares[settings.ShareSection](f[SaruFile]), file.Track}
}

// SelectDirector returns what holds on one director.
func (c Sections) SelectDirector(director netip.Addr) Sections {
	own := Sections{Peers: c.Peers}
	for _, s := range c.Shares {
		own.Shares = append(own.Shares, s.ApplyOverrides(director))
	}
	own.Trackers = slices.DeleteFunc(slices.Clone(c.Trackers), func(t settings.TrackSection) bool { return !t.Directors.Includes(director) })
	return own
}

const NotifySectionHeader = "[share.notify]"

const OverrideNotifyHeader = "[share.override.notify]"

const TrackSectionHeader = "[[track]]"

// DropInRequest is a line of saru.toml, so that it reaches the other directors, and is harmless
// to older releases there.
const DropInRequest = "# The programs below ran outside a sandbox, so 'saru init' installs the drop-in saru-notify.conf.\n"

// AsksForDropIn reports whether saru.toml has the comment DropInRequest, and still has a [[track]]
// or [share.notify] section, whose programs are the reason for it.
func (f Files) AsksForDropIn() bool {
	hasLine := func(line string) bool { return bytes.Contains(f[SaruFile], []byte("\n"+line)) }
	return hasLine(DropInRequest) && (hasLine(TrackSectionHeader) || hasLine(NotifySectionHeader) || hasLine(OverrideNotifyHeader))
}

// A TOMLWriter builds a TOML file in the layout of the reference configurations.
type TOMLWriter struct{ bytes.Buffer }

func (t *TOMLWriter) WriteSectionHeader(header string) { fmt.Fprintf(t, "\n%s\n", header) }

// WriteKey writes a key, unless its value is empty.
func (t *TOMLWriter) WriteKey(key string, value any) {
	if s := FormatValue(value); s != `""` && s != "null" {
		fmt.Fprintf(t, "%-9s = %s\n", key, s)
	}
}

// WriteList writes a list even if it is empty. A long list gets a line for each value.
func (t *TOMLWriter) WriteList(key string, values []string) {
	const maxWidth = 100
	if len(FormatValue(values)) <= maxWidth {
		t.WriteKey(key, append([]string{}, values...))
		return
	}
	fmt.Fprintf(t, "%-9s = [\n", key)
	for _, v := range values {
		fmt.Fprintf(t, "  %s,\n", FormatValue(v))
	}
	t.WriteString("]\n")
}

// FormatValue returns a value as TOML. JSON's strings and lists are valid TOML, but for DEL.
func FormatValue(value any) string {
	var b strings.Builder
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	e.SetIndent("", " ")
	// Encoding strings and numbers cannot fail.
	_ = e.Encode(value)
	return strings.NewReplacer(",\n ", ", ", "\n ", "", "\n", "", "\x7f", `\u007f`).Replace(b.String())
}
