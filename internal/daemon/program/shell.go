package program

import (
	"regexp"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

// A SimpleCommand is one command of a shell's text, without its quotes. Nothing in it is expanded, and
// "$()" stands for the output of another command.
type SimpleCommand struct {
	// Words is the program and its arguments. It is empty for a mere assignment or redirection.
	Words []string
	// Assignments are the words such as NAME=value before the program, or behind "export".
	Assignments []string
	// Redirections are the files, or the numbers of the descriptors, behind "<" and ">".
	Redirections []string
	// Input is the file behind "<", or "".
	Input string
}

// SplitShellText returns the simple commands in a line or a script for sh or bash, or none if it has a
// syntax error. The body of a for loop is repeated for each of its words.
func SplitShellText(text string) (all []SimpleCommand) {
	file, err := syntax.NewParser().Parse(strings.NewReader(text), "")
	if err != nil {
		return nil
	}
	var visit func(syntax.Node) bool
	visit = func(node syntax.Node) bool {
		switch node := node.(type) {
		case *syntax.Stmt:
			if c := readStatement(node); len(c.Words)+len(c.Assignments)+len(c.Redirections) > 0 {
				all = append(all, c)
			}
		case *syntax.ForClause:
			if loop, hasWords := node.Loop.(*syntax.WordIter); hasWords {
				for _, item := range loop.Items {
					all = append(all, SimpleCommand{Assignments: []string{loop.Name.Value + "=" + unquote(item.Parts)}})
					syntax.Walk(&syntax.Block{Stmts: node.Do}, visit)
				}
			}
		}
		return true
	}
	syntax.Walk(file, visit)
	return all
}

func readStatement(s *syntax.Stmt) (c SimpleCommand) {
	for _, r := range s.Redirs {
		c.Redirections = append(c.Redirections, unquote(r.Word.Parts))
		if r.Op == syntax.RdrIn {
			c.Input = unquote(r.Word.Parts)
		}
	}
	switch s.Cmd.(type) {
	case *syntax.TestClause:
		c.Words = []string{"[["}
	case *syntax.CallExpr, *syntax.DeclClause:
	default:
		return c
	}
	syntax.Walk(s.Cmd, func(node syntax.Node) bool {
		switch node := node.(type) {
		case *syntax.Assign:
			if node.Name != nil && node.Value != nil {
				c.Assignments = append(c.Assignments, node.Name.Value+"="+unquote(node.Value.Parts))
				return false
			}
		case *syntax.Word:
			if word := unquote(node.Parts); word != "exec" || len(c.Words) > 0 {
				c.Words = append(c.Words, word)
			}
			return false
		}
		return true
	})
	return c
}

var escapePattern = regexp.MustCompile(`\\(.)`)

func unquote(parts []syntax.WordPart) string {
	var word strings.Builder
	for _, part := range parts {
		switch part := part.(type) {
		case *syntax.Lit:
			word.WriteString(escapePattern.ReplaceAllString(part.Value, "$1"))
		case *syntax.SglQuoted:
			word.WriteString(part.Value)
		case *syntax.DblQuoted:
			word.WriteString(unquote(part.Parts))
		case *syntax.CmdSubst, *syntax.ProcSubst:
			word.WriteString("$()")
		default:
			// A Builder takes all writes.
			_ = syntax.NewPrinter().Print(&word, part)
		}
	}
	return word.String()
}
