package setup

import (
	"encoding/json"
	"io"
	"path/filepath"

	"github.com/pelletier/go-toml/v2"

	"saru/internal/config"
	"saru/internal/saru/settings"
)

// maxExport has room for the largest checkd.toml, in base64.
const maxExport = 64 << 20

// Export writes the files in dir for Import. The key is among them.
func Export(w io.Writer, dir string) error {
	f, err := readFiles(dir)
	if err != nil {
		return err
	}
	if !f.complete() {
		return config.Invalidf("%s lacks %s or %s; run 'saru init' here first", dir, saruFile, keyFile)
	}
	for _, daemon := range f.Daemons() {
		if name := daemon + ".toml"; personal(f[name]) {
			return config.Invalidf("%s fits this director alone; remove node and listen, and use bind = %q", filepath.Join(dir, name), settings.BindAuto)
		}
	}
	return json.NewEncoder(w).Encode(f)
}

// Import reads the output of Export. It refuses one that was cut short.
func Import(r io.Reader) (f Files, err error) {
	err = json.NewDecoder(io.LimitReader(r, maxExport)).Decode(&f)
	if err != nil || !f.complete() || len(f) != len(f.Names()) {
		return nil, config.Invalidf("the input is not the whole output of 'saru init --export'")
	}
	return f, nil
}

func (f Files) complete() bool { return f[saruFile] != nil && f[keyFile] != nil }

// personal reports whether a configuration names one director.
func personal(text []byte) bool {
	var f struct {
		Cluster, Sync struct{ Node, Bind, Listen string }
	}
	_ = toml.Unmarshal(config.NormalizeText(text), &f) // the importing director names syntax errors
	c := f.Cluster
	return f.Sync.Node+c.Node+c.Listen != "" || c.Bind != "" && c.Bind != settings.BindAuto
}
