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

func TestDecoderGetsFewNamedSectionsAtOnce(t *testing.T) {
	text := []byte("[named]\n" + namedSections(1000))
	sectionsByBatch := map[int]int{}
	plan := scanKeys(text, reflect.TypeFor[fileWithNamedSections]())
	plan.forEachRun(text, func(batch int, run []byte) { sectionsByBatch[batch] += bytes.Count(run, []byte("[")) })
	for batch, count := range sectionsByBatch {
		if count > namesPerBatch || plan.isMixed {
			t.Errorf("batch %d has %d sections; mixed: %v", batch, count, plan.isMixed)
		}
	}
}

// Parse reads a text in several ways before and instead of one call of the decoder. That must
// change neither what is accepted nor the result.
func FuzzParseAgreesWithTheDecoder(f *testing.F) {
	many := strings.Repeat("[.{", 20)
	for _, end := range []string{
		"", "[named.n1.b]\nc = 1", "[named.n1]", "[named]\nn1.b = 1", "[named]\nx.b = 1", "[[named]]", "[[named.n1]]", "[[list]]\na = 1\n[[list]]\nA = 2",
		"[[list]]\nc = 1", "[named.'x'] # y\n\tb = [{c = 1}]", "[named.x", "b = '" + many + "' # " + many,
		`b = "\"` + many + `"`, "b = ['''\n" + many + "'''', '" + many + "']", `b = """\` + "\n" + many + `"""""`, `b = ['\', '` + many + `']`,
	} {
		f.Add(end)
	}
	start := namedSections(2 * namesPerBatch)
	f.Fuzz(func(t *testing.T, end string) {
		var got, want fileWithNamedSections
		text := NormalizeText([]byte(start + end))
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
