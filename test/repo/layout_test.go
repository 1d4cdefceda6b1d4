package repo

import (
	"go/parser"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// partOf returns the folder of internal/ that holds a package, or else the package itself.
func partOf(pkg string) string {
	if below, isInternal := strings.CutPrefix(pkg, "internal/"); isInternal {
		folder, _, _ := strings.Cut(below, "/")
		return "internal/" + folder
	}
	return pkg
}

// readImportsBetweenParts maps each part to the other parts that it imports, each with a file
// that does so. Tests do not count.
func readImportsBetweenParts(t *testing.T) map[string]map[string]string {
	imports := map[string]map[string]string{}
	forEachGoFile(t, func(file string) {
		if strings.HasSuffix(file, "_test.go") {
			return
		}
		from := partOf(path.Dir(file))
		if imports[from] == nil {
			imports[from] = map[string]string{}
		}
		for _, imp := range parse(t, file, parser.ImportsOnly).Imports {
			if pkg, isOurs := strings.CutPrefix(strings.Trim(imp.Path.Value, `"`), "saru/"); isOurs && partOf(pkg) != from {
				imports[from][partOf(pkg)] = file
			}
		}
	})
	return imports
}

// A cycle also counts if it leads through an exported package.
func TestNoFolderImportsOneThatImportsIt(t *testing.T) {
	imports := readImportsBetweenParts(t)
	isDone := map[string]bool{}
	var visit func(part string, parts, steps []string)
	visit = func(part string, parts, steps []string) {
		if i := slices.Index(parts, part); i >= 0 {
			t.Errorf("%s imports itself: %s", part, strings.Join(steps[i:], ", and "))
			return
		}
		if isDone[part] {
			return
		}
		for _, next := range slices.Sorted(maps.Keys(imports[part])) {
			visit(next, append(parts, part), append(steps, imports[part][next]+" imports "+next))
		}
		isDone[part] = true
	}
	for _, part := range slices.Sorted(maps.Keys(imports)) {
		visit(part, nil, nil)
	}
}

func TestBaseImportsNothingElseOfOurs(t *testing.T) {
	imports, exists := readImportsBetweenParts(t)["internal/base"]
	if !exists {
		t.Fatal("there is no internal/base")
	}
	for part, file := range imports {
		t.Errorf("%s imports %s", file, part)
	}
}

// listSubfolders returns the names of the folders in a folder of the repository.
func listSubfolders(t *testing.T, dir string) (names []string) {
	entries, err := os.ReadDir(filepath.Join(root, dir))
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		if e.IsDir() {
			names = append(names, e.Name())
		}
	}
	return names
}

func TestPictureOfTheLayoutNamesEveryFolderOfInternal(t *testing.T) {
	text, err := os.ReadFile(filepath.Join(root, "CONTRIBUTING.md"))
	if err != nil {
		t.Fatal(err)
	}
	picture := regexp.MustCompile("(?s)## The layout\n.*?```\n(.*?)```").FindSubmatch(text)
	if picture == nil {
		t.Fatal("CONTRIBUTING.md has no picture of the layout")
	}
	// A row has its label, then columns of names, and last a description, in which a name does not count.
	var named []string
	for row := range strings.Lines(string(picture[1])) {
		if columns := regexp.MustCompile(`  +`).Split(row, -1); len(columns) > 2 {
			named = append(named, strings.Split(strings.Join(columns[1:len(columns)-1], ", "), ", ")...)
		}
	}
	for _, folder := range listSubfolders(t, "internal") {
		if !slices.Contains(named, folder) {
			t.Errorf("the picture in CONTRIBUTING.md lacks internal/%s", folder)
		}
	}
}

// A folder whose only file is doc.go groups packages.
func TestGroupsListTheirPackages(t *testing.T) {
	for _, folder := range listSubfolders(t, "internal") {
		files, _ := filepath.Glob(filepath.Join(root, "internal", folder, "*.go")) // The pattern is valid.
		if len(files) > 1 {
			continue
		}
		var listed []string
		doc := parse(t, "internal/"+folder+"/doc.go", parser.ParseComments).Doc.Text()
		for _, m := range regexp.MustCompile(`(?m)^\t(\w+)`).FindAllStringSubmatch(doc, -1) {
			listed = append(listed, m[1])
		}
		if want := listSubfolders(t, "internal/"+folder); !slices.Equal(listed, want) {
			t.Errorf("internal/%s/doc.go lists %v, want %v", folder, listed, want)
		}
	}
}
