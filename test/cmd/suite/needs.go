package main

import (
	"cmp"
	"errors"
	"fmt"
	"go/ast"
	"go/token"
	"go/types"
	"strconv"

	"saru/test/need"
)

// needs is what a test and its fixtures declare with package need.
type needs struct {
	root, realTime             bool
	allCPUs, long, everyKernel bool
	// virtualTime is set if the test calls synctest.Test.
	virtualTime bool

	// kind is the test's kind of guest, or empty if it runs in none.
	kind need.Kind
	// onlyGuest is set if the machine's own kernel does not suffice.
	onlyGuest bool

	// targets has the make targets that the test names, each with the kind of
	// guest that it adds, if any.
	targets map[string]need.Kind
	// onlyTargets is set if no other targets run the test.
	onlyTargets bool
}

var guestKindsByName = map[string]need.Kind{
	"need.Plain": need.Plain, "need.Cluster": need.Cluster, "need.SingleCPU": need.SingleCPU,
	"need.CountedClock": need.CountedClock, "need.Dedicated": need.Dedicated,
}

// collectNeeds collects the declarations of a test and of all functions that it calls.
// It goes breadth first, so that the nearest declaration chooses the kind of guest.
func (s *sourceIndex) collectNeeds(test *function) (n needs, err error) {
	seen := map[*function]bool{test: true}
	for queue := []*function{test}; len(queue) > 0; queue = queue[1:] {
		for _, c := range queue[0].calls {
			switch {
			case c.pkg == "testing/synctest" && c.name == "Test":
				n.virtualTime = true
			case c.pkg == s.module+"/test/need":
				if err := n.addDeclaration(c.name, c.args); err != nil {
					return n, fmt.Errorf("%v: need.%s: %w", s.files.Position(c.pos), c.name, err)
				}
			default:
				callee, err := s.lookUp(c.pkg, c.name)
				if err != nil {
					return n, err
				}
				if callee != nil && !seen[callee] {
					seen[callee] = true
					queue = append(queue, callee)
				}
			}
		}
	}
	return n, nil
}

// addDeclaration adds one call of a function of package need.
func (n *needs) addDeclaration(name string, args []ast.Expr) error {
	switch name {
	case "Root":
		n.root = true
	case "RealTime":
		n.realTime = true
	case "AllCPUs":
		n.allCPUs = true
	case "Long":
		n.long = true
	case "EveryKernel":
		n.everyKernel = true
	case "Kernel", "IPVS", "Guest":
		kind, err := parseKind(args, 1)
		n.root, n.kind, n.onlyGuest = true, cmp.Or(n.kind, kind), n.onlyGuest || name != "Kernel"
		return err
	case "Target", "OnlyTarget":
		n.onlyTargets = n.onlyTargets || name == "OnlyTarget"
		return n.addTarget(args)
	}
	return nil
}

func (n *needs) addTarget(args []ast.Expr) (err error) {
	var target string
	if len(args) > 1 {
		if literal, ok := args[1].(*ast.BasicLit); ok && literal.Kind == token.STRING {
			target, _ = strconv.Unquote(literal.Value) // The parser has checked it.
		}
	}
	if target == "" {
		return errors.New("write the target as a string literal")
	}
	var kind need.Kind
	if len(args) > 2 {
		kind, err = parseKind(args, 2)
	}
	if n.targets == nil {
		n.targets = map[string]need.Kind{}
	}
	n.targets[target] = cmp.Or(n.targets[target], kind)
	return err
}

// parseKind returns the kind of guest that argument i names.
func parseKind(args []ast.Expr, i int) (need.Kind, error) {
	if i < len(args) {
		if kind, ok := guestKindsByName[types.ExprString(args[i])]; ok {
			return kind, nil
		}
	}
	return "", errors.New("write the kind as one of the package's constants")
}
