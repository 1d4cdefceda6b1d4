package settings

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"
	"github.com/pelletier/go-toml/v2/unstable"

	"saru/internal/config"
)

// Parse decodes the TOML file called name. Build validates the values.
func Parse(name string, text []byte) (*File, error) {
	f := new(File)
	if err := config.Parse(name, string(text), f); err != nil {
		return nil, err
	}
	f.recordOrigins(name, config.NormalizeText(text))
	return f, nil
}

// EncodeTOML returns the file's text, with the remarks as comments at the top.
func (f *File) EncodeTOML(remarks []string) ([]byte, error) {
	var b bytes.Buffer
	for _, remark := range remarks {
		fmt.Fprintln(&b, "#", remark)
	}
	if len(remarks) > 0 {
		b.WriteByte('\n')
	}
	if err := toml.NewEncoder(&b).Encode(f); err != nil {
		return nil, fmt.Errorf("write TOML: %w", err)
	}
	return explainWaivers(b.Bytes()), nil
}

// recordOrigins fills in the origins of a decoded file. The decoder does not keep positions.
func (f *File) recordOrigins(name string, text []byte) {
	l := tomlLocator{fileName: name, originByPath: map[string]*SectionOrigin{}, arrayLengths: map[string]int{}}
	for i, c := range text {
		if c == '\n' {
			l.newlineOffsets = append(l.newlineOffsets, uint32(i))
		}
	}
	l.scan(text)

	f.SectionOrigin = *l.section("", FileLine{File: name})
	for _, table := range []string{"cluster", "control", "dns", "mail", "timeouts"} {
		for key, places := range l.section("/"+table, f.Start).linesByKey {
			f.RecordKeyLine(table+"."+key, places[0])
		}
	}
	for key, c := range f.Checks {
		if c == nil {
			c = new(Check)
			f.Checks[key] = c
		}
		c.SectionOrigin = *l.section("/check/"+strings.ToLower(key), f.Start)
	}
	alerts := func(path string, all []*Alert) {
		for i, a := range all {
			a.SectionOrigin = *l.section(indexedPath(path+"/alert", i), f.Start)
		}
	}
	alerts("", f.Alerts)
	for i, s := range f.Services {
		s.SectionOrigin = *l.section(indexedPath("/service", i), f.Start)
		alerts(indexedPath("/service", i), s.Alerts)
	}
}

// A tomlLocator finds the origins of all tables. Their paths look like "/service/2/alert/1".
type tomlLocator struct {
	fileName string
	// newlineOffsets has the offset of each line end.
	newlineOffsets []uint32
	originByPath   map[string]*SectionOrigin
	// arrayLengths has the number of elements so far of each array of tables.
	arrayLengths map[string]int
}

func indexedPath(path string, i int) string {
	if i == 0 {
		// The decoder also accepts [service] for a single [[service]].
		return path
	}
	return fmt.Sprintf("%s/%d", path, i)
}

func (l *tomlLocator) section(path string, start FileLine) *SectionOrigin {
	if l.originByPath[path] == nil {
		l.originByPath[path] = &SectionOrigin{Start: start}
	}
	return l.originByPath[path]
}

func (l *tomlLocator) lineOf(n *unstable.Node) FileLine {
	before, _ := slices.BinarySearch(l.newlineOffsets, n.Raw.Offset)
	return FileLine{l.fileName, before + 1}
}

func (l *tomlLocator) scan(text []byte) {
	var p unstable.Parser
	p.Reset(text)
	table := ""
	for p.NextExpression() {
		n := p.Expression()
		if n.Kind == unstable.KeyValue {
			l.recordAssignment(table, n)
			continue
		}
		parent, key, at := l.walkKey("", n)
		table = parent + "/" + key
		if n.Kind == unstable.ArrayTable {
			l.arrayLengths[table]++
			table = indexedPath(table, l.arrayLengths[table]-1)
		}
		l.section(table, at)
	}
}

// walkKey walks a dotted key from a table. It returns the key's last part and its table.
func (l *tomlLocator) walkKey(table string, n *unstable.Node) (parent, key string, at FileLine) {
	for parts := n.Key(); parts.Next(); {
		key, at = strings.ToLower(string(parts.Node().Data)), l.lineOf(parts.Node())
		l.section(table, at)
		if !parts.IsLast() {
			table += "/" + key
			table = indexedPath(table, max(l.arrayLengths[table]-1, 0))
		}
	}
	return table, key, at
}

func (l *tomlLocator) recordAssignment(table string, n *unstable.Node) {
	table, key, at := l.walkKey(table, n)
	record := func(value *unstable.Node, i int) {
		if value.Raw.Length > 0 {
			at = l.lineOf(value)
		}
		l.originByPath[table].RecordKeyLine(key, at)
		if value.Kind == unstable.InlineTable {
			for inner := value.Children(); inner.Next(); {
				l.recordAssignment(indexedPath(table+"/"+key, i), inner.Node())
			}
		}
	}
	if n.Value().Kind != unstable.Array {
		record(n.Value(), 0)
		return
	}
	for i, elements := 0, n.Value().Children(); elements.Next(); i++ {
		record(elements.Node(), i)
	}
}
