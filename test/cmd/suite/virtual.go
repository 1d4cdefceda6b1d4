package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
)

// inVirtualTime returns the functions of some files that call synctest.Test,
// directly or through other functions of these files. A call that it cannot
// follow, such as a method's, only makes a test run in guests too.
func inVirtualTime(dir string, files []string) (map[string]bool, error) {
	callers := map[string][]string{}
	for _, name := range files {
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		for _, d := range file.Decls {
			f, ok := d.(*ast.FuncDecl)
			if !ok || f.Recv != nil {
				continue
			}
			for n := range ast.Preorder(f) {
				if call, ok := n.(*ast.CallExpr); ok {
					callee := types.ExprString(call.Fun)
					callers[callee] = append(callers[callee], f.Name.Name)
				}
			}
		}
	}
	virtual := map[string]bool{}
	for queue := callers["synctest.Test"]; len(queue) > 0; queue = queue[1:] {
		if f := queue[0]; !virtual[f] {
			virtual[f] = true
			queue = append(queue, callers[f]...)
		}
	}
	return virtual, nil
}
