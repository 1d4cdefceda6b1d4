package config

import (
	"bytes"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/pelletier/go-toml/v2"
)

type fileWithNamedSections struct {
	List  []struct{ A, B any }           `toml:"list"`
	Named map[string]*struct{ A, B any } `toml:"named"`
}

func namedSections(count int) string {
	var b strings.Builder
	for i := range count {
		fmt.Fprintf(&b, "[named.n%d]\na = %[1]d\n", i)
	}
	return b.String()
}

// namedAssignments returns assignments of the kind of "n1 = {a = 1}".
func namedAssignments(format string, count int) string {
	var b strings.Builder
	for i := range count {
		fmt.Fprintf(&b, format+"\n", i)
	}
	return b.String()
}

func TestDecoderGetsFewNamedSectionsAtOnce(t *testing.T) {
	for _, text := range []string{
		"[named]\n" + namedSections(1000),
		"[named]\n" + namedAssignments("n%d = {a = 1}", 1000),
		"[named]\n" + namedAssignments("n%d.a = 1", 1000),
		namedAssignments("named.n%d = {a = 1}", 1000),
	} {
		countByBatch := map[int]int{}
		plan := scanKeys([]byte(text), reflect.TypeFor[fileWithNamedSections]())
		plan.forEachRun([]byte(text), func(batch int, run []byte) { countByBatch[batch] += bytes.Count(run, []byte("a =")) })
		for batch, count := range countByBatch {
			if count > namesPerBatch || plan.isMixed {
				t.Errorf("%.30q: batch %d has %d sections; mixed: %v", text, batch, count, plan.isMixed)
			}
		}
	}
}

// Parse reads a text in several ways before and instead of one call of the decoder. That must
// change neither what is accepted nor the result.
func FuzzParseAgreesWithTheDecoder(f *testing.F) {
	starts := []string{
		namedSections(2 * namesPerBatch),
		"[named] # x\n" + namedAssignments("n%d = {a = 1}", 2*namesPerBatch),
		"[named.x]\n['named']\n" + namedAssignments("n%d.a = 1", 2*namesPerBatch),
		namedAssignments("named.n%d.a = 1", 2*namesPerBatch),
		"named = {}\n" + namedSections(2*namesPerBatch),
	}
	many := strings.Repeat("[.{", 20)
	for _, end := range []string{
		"", "[named.n1.b]\nc = 1", "[named.n1]", "[named]\nn1.b = 1", "[named]\nx.b = 1", "[[named]]", "[[named.n1]]", "[[list]]\na = 1\n[[list]]\nA = 2",
		"[[list]]\nc = 1", "[named.'x'] # y\n\tb = [{c = 1}]", "[named.x", "b = '" + many + "' # " + many,
		`b = "\"` + many + `"`, "b = ['''\n" + many + "'''', '" + many + "']", `b = """\` + "\n" + many + `"""""`, `b = ['\', '` + many + `']`,
		"n1.b = 1", "n100 = {}", "named.n1.b = 1", "named.n100.a = 1", "[named]", "[named.x]\na = 1", "named = {}", "list = []\nnamed.x.a = 1", "x = {c = 1}",
	} {
		for start := range uint8(len(starts)) {
			f.Add(start, end)
		}
	}
	f.Fuzz(func(t *testing.T, start uint8, end string) {
		var got, want fileWithNamedSections
		text := NormalizeText([]byte(starts[int(start)%len(starts)] + end))
		err := Parse("f", string(text), &got)
		wantErr := toml.NewDecoder(bytes.NewReader(text)).DisallowUnknownFields().Decode(&want)
		if err != nil && (strings.Contains(err.Error(), "the same key") || strings.Contains(err.Error(), "nested") && !strings.Contains(end, many)) {
			return
		}
		if (err == nil) != (wantErr == nil) {
			t.Fatalf("Parse: %v; the decoder: %v", err, wantErr)
		}
		gotText, _ := toml.Marshal(got)
		if wantText, _ := toml.Marshal(want); err == nil && !bytes.Equal(gotText, wantText) {
			t.Error("the results differ")
		}
	})
}
