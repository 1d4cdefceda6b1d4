package keywords

import (
	"compress/gzip"
	"flag"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite docs/keywords.md")

func TestNoKeywordIsListedTwiceAndEveryBlockHasKeywords(t *testing.T) {
	seen, hasKeywords := map[Place]bool{}, map[string]bool{}
	for place := range All() {
		if seen[place] {
			t.Errorf("%v is listed twice", place)
		}
		seen[place], hasKeywords[place.Block] = true, true
	}
	for place, k := range All() {
		if k.Shape == Block && !hasKeywords[place.Name] {
			t.Errorf("the block %v has no keywords", place)
		}
	}
}

func readManual(t *testing.T, name string) string {
	f, err := os.Open("/usr/share/man/man5/" + name + ".5.gz")
	if err != nil {
		t.Skip(err)
	}
	defer f.Close()
	r, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	text, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestTableHasTheDirectivesOfHeartbeatsManual(t *testing.T) {
	for _, m := range regexp.MustCompile(`(?m)^\.PP\n\\fB([a-z_0-9]+)\\fR`).FindAllStringSubmatch(readManual(t, HAConf), -1) {
		if _, found := Find(HAConf, m[1]); !found {
			t.Errorf("%s is missing", m[1])
		}
	}
}

const pageHead = `# Keywords of keepalived and heartbeat

This page says what ` + "`saru init --from` and `checkd import`" + ` do with each keyword. It is made from the table that they
use, by ` + "`go test ./internal/keywords -update`" + `.

| result | meaning |
|---|---|
| converted | It has a counterpart. A value that has none gets a note. |
| harmless | It is left out, and nothing changes for clients, neighbours or operators. |
| note | It is left out, and a note names its file and line. |
| to do | The same, but the service is not as before until you act on the note. |
| refused | The file is not converted. |

An unknown keyword gets a note, as does one in a block where keepalived ignores it.
`

func formatPage() string {
	var b strings.Builder
	b.WriteString(pageHead)
	write := func(level string, sections []section) {
		for _, s := range sections {
			fmt.Fprintf(&b, "\n%s %s\n\n| keywords | result | details |\n|---|---|---|\n", level, s.title)
			for _, r := range s.rows {
				var names []string
				for written := range strings.FieldsSeq(r.names) {
					name, _ := cutShape(written)
					names = append(names, "`"+name+"`")
				}
				result := map[Treatment]string{Converted: "converted", Harmless: "harmless", Named: "note", Refused: "refused"}[r.treatment]
				if r.isTask {
					result = "to do"
				}
				fmt.Fprintf(&b, "| %s | %s | %s |\n", strings.Join(names, " "), strings.TrimSuffix(result+", "+string(r.condition), ", "), r.text)
			}
		}
	}
	b.WriteString("\n## keepalived.conf\n")
	write("###", keepalivedSections)
	write("##", heartbeatSections)
	return b.String()
}

func TestDocumentationMatchesTheTable(t *testing.T) {
	const path = "../../docs/keywords.md"
	if *update {
		if err := os.WriteFile(path, []byte(formatPage()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if text, err := os.ReadFile(path); err != nil || string(text) != formatPage() {
		t.Errorf("docs/keywords.md is out of date (%v); run 'go test ./internal/keywords -update'", err)
	}
}
