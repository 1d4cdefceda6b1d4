package setup

import (
	"bytes"
	"encoding/json"
	"reflect"
	"strings"
	"testing"
)

// A director with 0.3.0 has the same files with names. Their import is no conflict.
func TestImportOfNamedFormKeepsPortableFiles(t *testing.T) {
	s := newSite(t)
	_, err := s.run(0, Command{Request: request})
	must(t, err)
	before := s.contents()
	export, err := s.run(0, Command{Export: true})
	must(t, err)
	offer, err := Import(strings.NewReader(export))
	must(t, err)
	importNamed := func() Command {
		text, err := json.Marshal(offer.Files)
		must(t, err)
		return Command{Import: true, In: bytes.NewReader(text)}
	}
	if _, err := s.run(0, importNamed()); err != nil || !reflect.DeepEqual(s.contents(), before) {
		t.Errorf("the import failed or changed the files: %v", err)
	}
	offer.Files[saruFileName] = append(offer.Files[saruFileName], "# edited\n"...)
	s.expectRefusal(0, importNamed(), "another saru.toml")
}
