package keepalived

import (
	"strings"

	"saru/internal/checkd/settings"
)

type word struct {
	text   string
	quoted bool
}

// nextWord splits the first word off a line that begins with one. It fails if the
// closing quote is missing. Escapes other than of the quote stay as they are.
func nextWord(line string) (w word, rest string, ok bool) {
	if quote := line[:1]; quote == `"` || quote == "'" {
		for i := 1; i < len(line); i++ {
			switch line[i] {
			case '\\':
				i++
			case quote[0]:
				return word{strings.ReplaceAll(line[1:i], `\`+quote, quote), true}, line[i+1:], true
			}
		}
		return word{}, "", false
	}
	end := strings.IndexFunc(line, settings.IsBlank)
	if end < 0 {
		end = len(line)
	}
	// A brace may follow a word without a space, as in "TCP_CHECK{".
	if end > 1 && line[end-1] == '{' {
		end--
	} else if line[:end] == "{}" {
		end = 1
	}
	return word{text: line[:end]}, line[end:], true
}

// cutComment cuts a line at the first "#" or "!" outside quotes.
func cutComment(line string) string {
	for rest := line; ; {
		if rest = strings.TrimLeftFunc(rest, settings.IsBlank); rest == "" {
			return line
		}
		w, after, _ := nextWord(rest)
		if i := strings.IndexAny(w.text, "#!"); i >= 0 && !w.quoted {
			return line[:len(line)-len(rest)+i]
		}
		rest = after
	}
}

func splitWords(line string) (words []word, ok bool) {
	for {
		if line = strings.TrimLeftFunc(line, settings.IsBlank); line == "" {
			return words, true
		}
		var w word
		if w, line, ok = nextWord(line); !ok || !w.quoted && strings.IndexAny(w.text, "“”„‘’") == 0 {
			return nil, false
		}
		words = append(words, w)
	}
}
