package saru

import (
	"go/build"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// listNamesInDoc returns the first column of the tables in a folder's doc.go.
func listNamesInDoc(t *testing.T, folder string) (names []string) {
	doc, err := os.ReadFile(filepath.Join(folder, "doc.go"))
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range regexp.MustCompile(`(?m)^//\t(\w+)/?  `).FindAllStringSubmatch(string(doc), -1) {
		names = append(names, m[1])
	}
	return names
}

func TestEveryPackageIsListedAndImportsOnlyLaterFolders(t *testing.T) {
	order := listNamesInDoc(t, ".")
	rank := func(path string) int { return slices.Index(order, strings.Split(path, "/")[0]) }
	// The patterns are valid.
	folders, _ := filepath.Glob("*/doc.go")
	below, _ := filepath.Glob("*/*/doc.go")
	if len(below) == 0 {
		t.Fatal("there are no packages")
	}
	for _, file := range slices.Concat(folders, below) {
		p, err := build.ImportDir(filepath.Dir(file), 0)
		if err != nil {
			t.Fatal(err)
		}
		if parent := filepath.Dir(p.Dir); !slices.Contains(listNamesInDoc(t, parent), p.Name) {
			t.Errorf("%s/doc.go does not list %s", parent, p.Name)
		}
		for _, path := range p.Imports {
			if other, isOurs := strings.CutPrefix(path, "saru/internal/saru/"); isOurs && rank(other) < rank(p.Dir) {
				t.Errorf("%s imports %s, which doc.go lists before it", p.Dir, other)
			}
		}
	}
}
