package repo

import (
	"go/ast"
	"go/parser"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// step matches a line of a picture that ends with a file and its functions.
var step = regexp.MustCompile(`(?m)^\t.*  ([\w/]+\.go) +(\w+(?:, \w+)*)$`)

// The pictures in package comments name functions in the files that declare them.
func TestPicturedFunctionsExist(t *testing.T) {
	var files []string
	goFiles(t, func(file string) { files = append(files, file) })
	steps := 0
	for _, doc := range files {
		if path.Base(doc) != "doc.go" {
			continue
		}
		for _, m := range step.FindAllStringSubmatch(parse(t, doc, parser.ParseComments).Doc.Text(), -1) {
			steps++
			file := m[1]
			if !strings.Contains(file, "/") {
				file = path.Join(path.Dir(doc), file)
			}
			for name := range strings.SplitSeq(m[2], ", ") {
				if !slices.ContainsFunc(files, func(f string) bool { return strings.HasSuffix("/"+f, "/"+file) && declares(t, f, name) }) {
					t.Errorf("%s: %s has no function %s", doc, file, name)
				}
			}
		}
	}
	if steps == 0 {
		t.Error("found no picture")
	}
}

func declares(t *testing.T, file, function string) bool {
	return slices.ContainsFunc(parse(t, file, 0).Decls, func(d ast.Decl) bool {
		f, ok := d.(*ast.FuncDecl)
		return ok && f.Name.Name == function
	})
}
