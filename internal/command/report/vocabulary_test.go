package report

import (
	"flag"
	"go/scanner"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

var update = flag.Bool("update", false, "rewrite words.txt")

// otherWords has the words of the messages of systemd, Go's runtime and the libraries.
const otherWords = `activating deactivated successfully consumed cpu memory peak swap scheduled job counter repeated quickly exited
	dumped killed killing sigkill sigterm sigabrt sigsegv abrt segv invalidargument starting started stopping stopped reloading
	reloaded entered booted operate init pid
	panic goroutine runtime fatal invalid dereference nil pointer bounds slice index length concurrent deadlock asleep created
	dial lookup deadline exceeded canceled eof unexpected misbehaving i o x509 certificate authority expired handshake malformed
	unauthorized forbidden unavailable gateway internal found moved permanently info warn error debug level msg time
	memberlist suspect suspicion refuting acks marking push pull stream transport toml`

// verbPattern matches the verbs of package fmt.
var verbPattern = regexp.MustCompile(`%[-+# 0-9.*\[\]]*[a-zA-Z]`)

// listProgramWords returns the words of all strings in the programs' source.
func listProgramWords(t *testing.T) []string {
	texts := []string{otherWords}
	for errno := range syscall.Errno(134) {
		texts = append(texts, errno.Error(), syscall.Signal(errno).String())
	}
	err := filepath.WalkDir("../../..", func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && path != "../../.." && (d.Name()[0] == '.' || slices.Contains([]string{"test", "testdata", "bin"}, d.Name())) {
			return filepath.SkipDir
		}
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		source, err := os.ReadFile(path)
		var s scanner.Scanner
		s.Init(token.NewFileSet().AddFile(path, -1, len(source)), source, nil, 0)
		for _, kind, literal := s.Scan(); kind != token.EOF; _, kind, literal = s.Scan() {
			if text, err := strconv.Unquote(literal); kind == token.STRING && err == nil {
				texts = append(texts, verbPattern.ReplaceAllString(text, " "))
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	words, isWord := map[string]bool{}, regexp.MustCompile(`^[a-z][a-z0-9]{0,23}$`).MatchString
	for _, run := range splitRuns(strings.ToLower(strings.Join(texts, " "))) {
		if isWord(run) {
			words[run] = true
		}
	}
	return slices.Sorted(maps.Keys(words))
}

// A word that the list lacks is only hidden, so a new message need not renew the list at once.
func TestWordListKnowsTheProgramsMessages(t *testing.T) {
	words := listProgramWords(t)
	if *update {
		var b strings.Builder
		for _, word := range words {
			b.WriteString(word + "\n")
		}
		if err := os.WriteFile("words.txt", []byte(b.String()), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	f := newWordFilter()
	if missing := slices.DeleteFunc(slices.Clone(words), func(w string) bool { return f.allowed[w] }); len(missing) > len(words)/50 {
		t.Errorf("reports would hide %v; run 'make generated'", missing)
	}
}
