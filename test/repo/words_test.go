package repo

import (
	"go/ast"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// unplain matches words that have stood in for the field's terms. "Who", "what" and
// "word" have too, but they have plain uses as well.
var unplain = regexp.MustCompile(`(?i)\b(tells?|tellings?|told|life|anew|lest|whoever)\b`)

// quotedName matches a name in the documents. Released names stay, such as the JSON
// field "told".
var quotedName = regexp.MustCompile("`[^` ]+`|\"\\w+\"")

func checkWords(t *testing.T, path, text string) {
	t.Helper()
	for line := range strings.Lines(text) {
		if word := unplain.FindString(quotedName.ReplaceAllString(line, "")); word != "" {
			t.Errorf("%s: %q in %q; use the field's term, such as announce, report, inject, run or again", path, word, strings.TrimSpace(line))
		}
	}
}

// Help, logs, errors and status use plain words. A string without a space is a name.
func TestPlainWordsInOutput(t *testing.T) {
	goFiles(t, func(path string) {
		if strings.HasSuffix(path, "_test.go") || strings.HasPrefix(path, "test/") {
			return
		}
		for n := range ast.Preorder(parse(t, path, 0)) {
			if lit, ok := n.(*ast.BasicLit); ok && lit.Kind == token.STRING && strings.Contains(lit.Value, " ") {
				text, _ := strconv.Unquote(lit.Value) // the parser has accepted it
				checkWords(t, path, text)
			}
		}
	})
}

func TestPlainWordsInDocuments(t *testing.T) {
	for _, top := range []string{"README.md", "CHANGELOG.md", "docs", "packaging", "kmod/README.md", "kmod/ipvs_sync.yaml", "kmod/deb"} {
		err := fs.WalkDir(os.DirFS(root), top, func(path string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() || strings.HasSuffix(path, ".go") {
				return err
			}
			text, err := os.ReadFile(filepath.Join(root, path))
			checkWords(t, path, string(text))
			return err
		})
		if err != nil {
			t.Error(err)
		}
	}
}
