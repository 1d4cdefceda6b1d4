package membership

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// ruleRow matches a rule in a table of protocol.md. It captures the label and the last cell.
var ruleRow = regexp.MustCompile(`(?m)^\| \*\*([A-Z]\d+)\*\* .*\| (.*) \|$`)

// readFunctionComments returns the comments of the product's functions below dir, by function name.
func readFunctionComments(t *testing.T, dir string) map[string]string {
	t.Helper()
	comments := map[string]string{}
	err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, decl := range file.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok {
				comments[f.Name.Name] += f.Doc.Text()
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return comments
}

func TestEachRuleNamesItsFunction(t *testing.T) {
	own := readFunctionComments(t, ".")
	for name, comment := range readFunctionComments(t, "../internal/claim") {
		own[name] += comment
	}
	daemon := readFunctionComments(t, "../internal/saru")
	rows := ruleRow.FindAllStringSubmatch(readFile(t, "../docs/internals/protocol.md"), -1)
	if len(rows) == 0 {
		t.Fatal("protocol.md has no rules")
	}
	for _, row := range rows {
		label := row[1]
		for entry := range strings.SplitSeq(strings.ReplaceAll(row[2], "`", ""), ", ") {
			if name, isInDaemon := strings.CutSuffix(entry, " (daemon)"); isInDaemon {
				if _, exists := daemon[name]; !exists {
					t.Errorf("protocol.md, rule %s: internal/saru has no function %q", label, name)
				}
			} else if !regexp.MustCompile(`\b` + label + `\b`).MatchString(own[name]) {
				t.Errorf("protocol.md, rule %s: membership and claim have no function %q whose comment cites the rule", label, name)
			}
		}
	}
}
