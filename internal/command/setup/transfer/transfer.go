// Package transfer is --export and --import. The importing director converts its own keepalived.conf
// too, and names what differs in the files that it gets.
package transfer

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"saru/internal/base/input"
	"saru/internal/base/printable"
	"saru/internal/base/private"
	"saru/internal/checkd/loader"
	checks "saru/internal/checkd/settings"
	"saru/internal/command/configdir"
	"saru/internal/command/setup/machine"
	"saru/internal/command/setup/request"
	"saru/internal/command/setup/spec"
	"saru/internal/config"
	"saru/internal/saru/settings"
)

// Export writes the files in dir for Import. The key is among them.
func Export(w io.Writer, dir string, priorities []configdir.VRRPPriority) error {
	private.RestrictOutput(w)
	f, err := configdir.Read(dir)
	if err != nil {
		return err
	}
	if path := f.KeyPath(); f[configdir.KeyFile] == nil && path != "" && path != filepath.Join(dir, configdir.KeyFile) {
		return config.Invalidf("cluster.key_file = %q is not among the files of %s; copy it to the other directors, and use 'saru push'", path, dir)
	}
	if !hasRequiredFiles(f) {
		return config.Invalidf("%s lacks %s or %s; run 'saru init' here first", dir, configdir.SaruFile, configdir.KeyFile)
	}
	for _, daemon := range f.Daemons() {
		if name := daemon + ".toml"; isDirectorSpecific(f[name]) {
			return config.Invalidf("%s fits this director alone; remove node and listen, and use bind = %q, or use 'saru push', which leaves each director its own", filepath.Join(dir, name), settings.BindAuto)
		}
	}
	// 0.3.0 refuses any other name, and takes the last value of a repeated one. So a file's portable
	// form precedes its named form, under the same name.
	offer := configdir.NewOffer(f)
	var members []string
	// The key has only one form, so the priorities can precede it in the same way.
	if priorities != nil {
		offer.Portable[configdir.KeyFile] = []byte(configdir.FormatValue(priorities))
	}
	for _, form := range []configdir.Files{offer.Portable, offer.Files} {
		for _, name := range slices.Sorted(maps.Keys(form)) {
			members = append(members, configdir.FormatValue(name)+":"+configdir.FormatValue(form[name]))
		}
	}
	_, err = fmt.Fprintf(w, "{%s}\n", strings.Join(members, ","))
	return err
}

// maxExportColons leaves room for some text behind the output of Export, such as a prompt.
const maxExportColons = 1000

// Decode reads the output of Export. It refuses one that was cut short.
func Decode(r io.Reader) (o configdir.Offer, err error) {
	text, err := input.ReadAll(r, "the input", input.MaxExportSize)
	if err != nil {
		return o, config.Invalidf("%w; give it the output of 'saru init --export'", err)
	}
	// Decoding a great many names would take too much memory. Base64 has no colon.
	if bytes.Count(text, []byte(":")) <= maxExportColons {
		o, err = decodeExport(json.NewDecoder(bytes.NewReader(text)))
	}
	if err != nil || !hasRequiredFiles(o.Files) || !o.HasOnlyKnownFiles() {
		return configdir.Offer{}, config.Invalidf("the input is not the whole output of 'saru init --export'")
	}
	return o, nil
}

// decodeExport reads the object member by member, to get both values of a repeated name.
func decodeExport(d *json.Decoder) (configdir.Offer, error) {
	o := configdir.Offer{Files: configdir.Files{}, Portable: configdir.Files{}}
	if start, _ := d.Token(); start != json.Delim('{') {
		return o, errors.New("not an object")
	}
	for d.More() {
		token, err := d.Token()
		if err != nil {
			return o, err
		}
		var text []byte
		if err := d.Decode(&text); err != nil {
			return o, err
		}
		name := fmt.Sprint(token)
		if first := o.Files[name]; first != nil {
			o.Portable[name] = first
		}
		o.Files[name] = text
	}
	if text := o.Portable[configdir.KeyFile]; text != nil {
		delete(o.Portable, configdir.KeyFile)
		if err := json.Unmarshal(text, &o.Priorities); err != nil {
			return o, err
		}
	}
	_, err := d.Token()
	return o, err
}

func hasRequiredFiles(f configdir.Files) bool {
	return f[configdir.SaruFile] != nil && f[configdir.KeyFile] != nil
}

// isDirectorSpecific reports whether a configuration has settings that fit only one director.
func isDirectorSpecific(text []byte) bool {
	var f struct {
		Cluster, Sync struct{ Node, Bind, Listen string }
	}
	// The importing director reports syntax errors.
	config.Peek(text, &f)
	c := f.Cluster
	return f.Sync.Node+c.Node+c.Listen != "" || c.Bind != "" && c.Bind != settings.BindAuto
}

// Import returns the files of another director's export, and what differs from this one's keepalived.conf.
func Import(ctx context.Context, m *machine.Machine, in io.Reader, o request.Options) (configdir.Files, []checks.Remark, error) {
	offer, err := Decode(in)
	if err != nil {
		return nil, nil, err
	}
	// The caller reports files that cannot be read.
	present, _ := configdir.Read(o.ConfigDir())
	if !o.Force && isPresentWithNames(offer, present) {
		// An import that is repeated after an upgrade must not find its own files in the way.
		offer.Portable = nil
	}
	files, notes := offer.Choose(ctx, o.ConfigDir())
	if !o.Force {
		keepPortableForms(files, present)
	}
	return files, append(spec.NewNotes(notes...), CompareWithOwnConfig(ctx, m, files, o.ConfigDir(), offer.Priorities...)...), nil
}

// isPresentWithNames reports whether the director has the named form, as after an import by 0.3.0.
func isPresentWithNames(o configdir.Offer, present configdir.Files) bool {
	for name := range o.Portable {
		if !bytes.Equal(present[name], o.Files[name]) {
			return false
		}
	}
	return true
}

// keepPortableForms replaces each file of f that is only the named form of the present one. A
// director with 0.3.0 exports such files.
func keepPortableForms(f, present configdir.Files) {
	for name, named := range present.WithInterfaceNames() {
		if f[name] != nil && bytes.Equal(f[name], named) {
			f[name] = present[name]
		}
	}
}

// DescribeMissingReferences returns a task for each file that an import lacks on this director.
func DescribeMissingReferences(ctx context.Context, f configdir.Files, l loader.Loader, dir string, cfg *settings.Config) (tasks []checks.Remark) {
	all, err := f.ListReferences(ctx, l, dir, cfg)
	if err != nil {
		return spec.NewNotes(err.Error())
	}
	var texts []string
	for _, r := range all {
		if r.IsMissing {
			texts = append(texts, r.DescribeMissing()+"; an import brings no such files, so copy it here")
		}
	}
	for _, text := range printable.Abbreviate(texts) {
		tasks = append(tasks, spec.NewTaskf("", "%s", text))
	}
	return tasks
}
