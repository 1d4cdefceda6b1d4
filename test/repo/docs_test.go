package repo

import (
	"go/ast"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// docs/testing.md selects the tests of lists and captured data by the prefix TestReleased. A test
// without the prefix would not extend its list for a new release.
func TestReleaseListsAreCheckedUnderOnePrefix(t *testing.T) {
	text, err := os.ReadFile(filepath.Join(root, "docs", "testing.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, tables, _ := strings.Cut(string(text), "\n### Lists\n")
	tables, _, found := strings.Cut(tables, "\n### Released code\n")
	if !found {
		t.Fatal(`docs/testing.md lacks the section "Lists" or "Released code"`)
	}
	for _, name := range regexp.MustCompile(`\bTest[A-Z]\w*`).FindAllString(tables, -1) {
		if !strings.HasPrefix(name, "TestReleased") {
			t.Errorf("-run '^TestReleased' does not select %s", name)
		}
	}
}

// Tests that the documentation names as evidence are there.
func TestNamedTestsExist(t *testing.T) {
	have := map[string]bool{}
	goFiles(t, func(path string) {
		if !strings.HasSuffix(path, "_test.go") {
			return
		}
		for _, d := range parse(t, path, 0).Decls {
			if f, ok := d.(*ast.FuncDecl); ok {
				have[f.Name.Name] = true
			}
		}
	})
	docs, err := filepath.Glob(filepath.Join(root, "docs", "*.md"))
	if err != nil || len(docs) == 0 {
		t.Fatalf("%v, %v", docs, err)
	}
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
