package health

import (
	"errors"
	"strings"
	"unicode"
)

// SplitCommand splits a command line at blanks. Quotes and backslashes work as in a
// shell, but nothing is expanded. Without an error the first word is not empty.
func SplitCommand(line string) ([]string, error) {
	var (
		words           []string
		word            strings.Builder
		quote           rune
		inWord, escaped bool
	)
	for _, c := range line {
		switch {
		case escaped:
			if quote != 0 && !strings.ContainsRune("\"\\$`", c) {
				word.WriteByte('\\')
			}
			word.WriteRune(c)
			escaped = false
		case c == '\\' && quote != '\'':
			inWord, escaped = true, true
		case quote != 0 && c == quote:
			quote = 0
		case quote == 0 && (c == '"' || c == '\''):
			inWord, quote = true, c
		case quote != 0 || !unicode.IsSpace(c):
			word.WriteRune(c)
			inWord = true
		case inWord:
			words = append(words, word.String())
			word.Reset()
			inWord = false
		}
	}
	if inWord {
		words = append(words, word.String())
	}
	switch {
	case quote != 0:
		return nil, errors.New("the command lacks a closing quote")
	case escaped:
		return nil, errors.New("the command ends in a backslash")
	case len(words) == 0 || words[0] == "":
		return nil, errors.New("the command is missing")
	}
	return words, nil
}
