package repo

import (
	"go/ast"
	"go/parser"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// docs/internals/testing.md selects the tests of lists and captured data by the prefix TestReleased. A test
// without the prefix would not extend its list for a new release.
func TestReleaseListsAreCheckedUnderOnePrefix(t *testing.T) {
	text, err := os.ReadFile(filepath.Join(root, "docs", "internals", "testing.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, tables, _ := strings.Cut(string(text), "\n### Lists\n")
	tables, _, found := strings.Cut(tables, "\n### Released code\n")
	if !found {
		t.Fatal(`docs/internals/testing.md lacks the section "Lists" or "Released code"`)
	}
	for _, name := range regexp.MustCompile(`\bTest[A-Z]\w*`).FindAllString(tables, -1) {
		if !strings.HasPrefix(name, "TestReleased") {
			t.Errorf("-run '^TestReleased' does not select %s", name)
		}
	}
}

// Every test that the documentation names exists.
func TestTestsNamedInDocsExist(t *testing.T) {
	have := map[string]bool{}
	forEachGoFile(t, func(path string) {
		if !strings.HasSuffix(path, "_test.go") {
			return
		}
		for _, d := range parse(t, path, 0).Decls {
			if f, ok := d.(*ast.FuncDecl); ok {
				have[f.Name.Name] = true
			}
		}
	})
	docs := listPages(t, "docs/*.md", "docs/internals/*.md")
	name := regexp.MustCompile("`((?:Test|Benchmark|Fuzz)[A-Z][A-Za-z0-9]*)`")
	for _, doc := range docs {
		text, err := os.ReadFile(doc)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range name.FindAllSubmatch(text, -1) {
			if !have[string(m[1])] {
				t.Errorf("%s names %s, which there is not", doc, m[1])
			}
		}
	}
}

// listPages returns the paths of the pages that match the patterns, each of which must match one.
func listPages(t *testing.T, patterns ...string) (all []string) {
	t.Helper()
	for _, pattern := range patterns {
		pages, err := filepath.Glob(filepath.Join(root, pattern))
		if err != nil || len(pages) == 0 {
			t.Fatalf("%s matches no page: %v", pattern, err)
		}
		all = append(all, pages...)
	}
	return all
}

// pictureLinePattern matches a line of a picture that ends with a file and its functions.
var pictureLinePattern = regexp.MustCompile(`(?m)^\t.*  ([\w/]+\.go) +(\w+(?:, \w+)*)$`)

// The pictures in package comments name functions in the files that declare them.
func TestPicturedFunctionsExist(t *testing.T) {
	var files []string
	forEachGoFile(t, func(file string) { files = append(files, file) })
	steps := 0
	for _, doc := range files {
		if path.Base(doc) != "doc.go" {
			continue
		}
		for _, m := range pictureLinePattern.FindAllStringSubmatch(parse(t, doc, parser.ParseComments).Doc.Text(), -1) {
			steps++
			file := m[1]
			if !strings.Contains(file, "/") {
				file = path.Join(path.Dir(doc), file)
			}
			for name := range strings.SplitSeq(m[2], ", ") {
				if !slices.ContainsFunc(files, func(f string) bool { return strings.HasSuffix("/"+f, "/"+file) && declaresFunction(t, f, name) }) {
					t.Errorf("%s: %s has no function %s", doc, file, name)
				}
			}
		}
	}
	if steps == 0 {
		t.Error("found no picture")
	}
}

func declaresFunction(t *testing.T, file, function string) bool {
	return slices.ContainsFunc(parse(t, file, 0).Decls, func(d ast.Decl) bool {
		f, ok := d.(*ast.FuncDecl)
		return ok && f.Name.Name == function
	})
}
