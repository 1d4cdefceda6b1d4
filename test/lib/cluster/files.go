package cluster

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// DefaultsOnLAN is an edit for Set. It removes the keys to which 'saru init' gives another value
// than the default in mode forward. With timing.reset_delay, a connection would survive a mirror
// that is seconds late.
const DefaultsOnLAN = "share.mac =\nshare.backend =\nshare.gather =\ntiming.reset_delay ="

// ChooseActiveMode returns the mode in which all directors serve a share with these keys. That is
// the default for IPVS, except under LVS-NAT.
func ChooseActiveMode(keys string) string {
	if strings.Contains(keys, "[share.inside]") {
		return "flood"
	}
	return "forward"
}

// Init runs 'saru init' with these flags, and returns what it printed.
func (d *Director) Init(ctx context.Context, flags ...string) (string, error) {
	return d.RunSaru(ctx, append([]string{"init"}, flags...)...)
}

// Set applies the edits of SetKeys to a daemon's file.
func (d *Director) Set(daemon string, edits ...string) error {
	return d.EditFile(daemon+".toml", func(text string) string { return SetKeys(text, edits...) })
}

// Path returns where this process sees one of the director's files.
func (d *Director) Path(name string) string { return filepath.Join(d.ConfigDir, name) }

// WriteFile writes one of the director's files.
func (d *Director) WriteFile(name, text string) error {
	if err := os.MkdirAll(d.ConfigDir, 0o755); err != nil {
		return err
	}
	return os.WriteFile(d.Path(name), []byte(text), 0o600)
}

// EditFile replaces the text of one of the director's files by the result of edit.
func (d *Director) EditFile(name string, edit func(string) string) error {
	text, err := os.ReadFile(d.Path(name))
	if err != nil {
		return err
	}
	return d.WriteFile(name, edit(string(text)))
}

// SetKeys returns a TOML text in which single keys are changed, and all else is as it was. Each
// edit has lines such as "timing.lease = '2s'", or a section's header and then its keys. A key
// without a value is removed. A header in double brackets adds a section. A value that is
// replaced must stand on one line.
func SetKeys(text string, edits ...string) string {
	lines := strings.Split(strings.TrimSuffix(text, "\n"), "\n")
	for _, edit := range edits {
		header := ""
		for line := range strings.SplitSeq(edit, "\n") {
			key, value, _ := strings.Cut(line, "=")
			key, value = strings.TrimSpace(key), strings.TrimSpace(value)
			switch dot := strings.LastIndex(key, "."); {
			case key == "":
			case strings.HasPrefix(key, "[["):
				header = key
				lines = append(lines, header)
			case strings.HasPrefix(key, "["):
				header = key
			case header != "":
				lines = setKey(lines, header, key, value)
			default:
				lines = setKey(lines, "["+key[:dot]+"]", key[dot+1:], value)
			}
		}
	}
	return strings.Join(lines, "\n") + "\n"
}

// setKey sets or removes a key in the last section with this header. It adds a missing section.
func setKey(lines []string, header, key, value string) []string {
	if !slices.Contains(lines, header) {
		lines = append(lines, header)
	}
	start := len(lines)
	for lines[start-1] != header {
		start--
	}
	for i := start; i < len(lines) && !strings.HasPrefix(lines[i], "["); i++ {
		if strings.HasPrefix(lines[i], key+" ") {
			lines = slices.Delete(lines, i, i+1)
			break
		}
	}
	if value == "" {
		return lines
	}
	return slices.Insert(lines, start, key+" = "+value)
}

// List returns a slice of addresses or strings as TOML spells it.
func List(list any) string {
	// Such lists always have an encoding.
	text, _ := json.Marshal(list)
	return string(text)
}
