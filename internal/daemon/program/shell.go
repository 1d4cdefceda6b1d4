package program

import (
	"regexp"
	"slices"
	"strings"
)

// A SimpleCommand is one command of a shell's text, without its quotes. Nothing in it is expanded.
type SimpleCommand struct {
	// Words is the program and its arguments. It is empty for a mere assignment or redirection.
	Words []string
	// Assignments are the words such as NAME=value before the program.
	Assignments []string
	// Redirections are the files, or the numbers of the descriptors, behind "<" and ">".
	Redirections []string
}

const shellWord = `(?:'[^']*'|"(?:[^"\\]|\\.)*"|\\.|[^\s'"\\;&|()<>` + "`])+"

var (
	// shellTokenPattern matches a comment, a continued line, a redirection, a word or a separator.
	// Its groups are the target of the redirection, the word and the separator.
	shellTokenPattern = regexp.MustCompile(`(?s)#[^\n]*|\\\n|[\d&]?[<>]+[&|]?[ \t]*(` + shellWord + `)|(` + shellWord + ")|([;&|()`\n])")
	shellQuotePattern = regexp.MustCompile(`(?s)'([^']*)'|"((?:[^"\\]|\\.)*)"|\\(.)`)
	// substitutionPattern finds the commands whose output becomes a part of a word in double quotes.
	substitutionPattern = regexp.MustCompile("(?s)\\$\\((.*)\\)|`(.*)`")
	assignmentPattern   = regexp.MustCompile(`^\w+=`)
	// reservedWords may stand before a command, or alone.
	reservedWords = strings.Fields("if then elif else fi while until do done ! { } exec time")
)

// SplitShellText returns the simple commands in a line or a script for sh. It knows quotes, lists,
// pipelines, conditions and substitutions. Of anything else, such as a case statement or a
// here-document, it returns some words as if they were commands.
func SplitShellText(text string) (all []SimpleCommand) {
	var c SimpleCommand
	for _, token := range shellTokenPattern.FindAllStringSubmatch(text+"\n", -1) {
		target, word, separator := token[1], token[2], token[3]
		for _, quoted := range shellQuotePattern.FindAllStringSubmatch(target+word, -1) {
			if inner := substitutionPattern.FindStringSubmatch(quoted[2]); inner != nil {
				all = append(all, SplitShellText(inner[1]+inner[2])...)
			}
		}
		switch {
		case target != "":
			c.Redirections = append(c.Redirections, removeQuotes(target))
		case separator != "" && len(c.Words)+len(c.Assignments)+len(c.Redirections) > 0:
			all = append(all, c)
			c = SimpleCommand{}
		case word == "", len(c.Words) == 0 && slices.Contains(reservedWords, word):
		case len(c.Words) == 0 && assignmentPattern.MatchString(word):
			c.Assignments = append(c.Assignments, removeQuotes(word))
		default:
			c.Words = append(c.Words, removeQuotes(word))
		}
	}
	return all
}

func removeQuotes(word string) string { return shellQuotePattern.ReplaceAllString(word, "$1$2$3") }
