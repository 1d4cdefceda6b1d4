package saru

import (
	"go/build"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// The picture in doc.go is true: it has every part, and imports point down.
func TestSubpackagesImportOnlyLowerLayers(t *testing.T) {
	doc, err := os.ReadFile("doc.go")
	if err != nil {
		t.Fatal(err)
	}
	layers, layer := map[string]string{}, ""
	for _, m := range regexp.MustCompile(`(?m)^//\t([\d ])  (\w+)  `).FindAllStringSubmatch(string(doc), -1) {
		if m[1] != " " {
			layer = m[1]
		}
		layers[m[2]] = layer
	}
	parts, err := filepath.Glob("*/doc.go")
	if err != nil || len(parts) == 0 {
		t.Fatalf("no parts: %v", err)
	}
	for _, file := range parts {
		p, err := build.ImportDir(filepath.Dir(file), 0)
		if err != nil {
			t.Fatal(err)
		}
		if layers[p.Name] == "" {
			t.Errorf("doc.go does not show %s", p.Name)
		}
		for _, path := range p.Imports {
			if other, ours := strings.CutPrefix(path, "saru/internal/saru/"); ours && layers[other] >= layers[p.Name] {
				t.Errorf("%s imports %s, which is not below it", p.Name, other)
			}
		}
	}
}
