package keywords

import (
	"iter"
	"slices"
	"strings"
	"sync"
)

// These blocks stand for the top level of a file.
const (
	KeepalivedConf = "keepalived.conf"
	HAConf         = "ha.cf"
	HAResources    = "haresources"
)

// A Treatment is what a conversion does with a keyword.
type Treatment int

// The treatments.
const (
	// Converted keywords have a counterpart. Their reader remarks on values that have none.
	Converted Treatment = iota
	Harmless
	// Named keywords get a note if their condition holds.
	Named
	// Refused keywords belong to a program that saru does not replace.
	Refused
)

// A Shape says what follows a keyword of keepalived.conf.
type Shape int

// The shapes.
const (
	// Line is a statement without braces.
	Line Shape = iota
	// Block has keywords in braces. The table writes "{}" behind the name.
	Block
	// List has values in braces. The table writes "[]" behind the name.
	List
)

// A Condition says when a Named keyword has an effect that the conversion loses. Its text is for
// the documentation, and the reader of the file evaluates it.
type Condition string

// The conditions.
const (
	Always        Condition = ""
	IfOn          Condition = "unless it is off"
	IfOff         Condition = "if it is off"
	IfAboveZero   Condition = "if above 0"
	IfBelowThirty Condition = "if from 1 to 29"
	IfNotEmpty    Condition = "unless it is empty"
	IfMailed      Condition = "if mail is set up"
	IfScripts     Condition = "if the file has scripts"
	IfServices    Condition = "if the file has virtual servers"
	IfOldHTTP     Condition = "unless it is 1.1"
	IfSyncOptions Condition = "with `ttl` or `maxlen`"
	IfNotNone     Condition = "unless it is `none`"
	IfNotIPFail   Condition = "unless it starts ipfail, which `cluster.ping` replaces, or ccm"
)

// A Keyword is what the table says about a word in one block.
type Keyword struct {
	Treatment Treatment
	// Text is the counterpart, the reason why the keyword is harmless, or the note.
	Text      string
	Condition Condition
	Shape     Shape
	// IsTask is true if the service is not the same as before until the operator acts on the note.
	IsTask bool
	// IsVRRP is true if the keyword does not concern virtual servers.
	IsVRRP bool
}

// A row has keywords that share their treatment. Spaces separate the names.
type row struct {
	names     string
	treatment Treatment
	condition Condition
	text      string
	isTask    bool
}

func converted(names, counterpart string) row {
	return row{names, Converted, Always, counterpart, false}
}
func harmless(names, reason string) row { return row{names, Harmless, Always, reason, false} }
func named(names, note string) row      { return row{names, Named, Always, note, false} }
func refused(names, reason string) row  { return row{names, Refused, Always, reason, false} }

func namedIf(c Condition, names, note string) row { return row{names, Named, c, note, false} }

func task(names, note string) row { return taskIf(Always, names, note) }

func taskIf(c Condition, names, note string) row { return row{names, Named, c, note, true} }

// A section has rows that hold in each of some blocks. Spaces separate the blocks.
type section struct {
	title, blocks string
	isVRRP        bool
	rows          []row
}

// cutShape splits a name as the table writes it.
func cutShape(written string) (name string, shape Shape) {
	if name, ok := strings.CutSuffix(written, "{}"); ok {
		return name, Block
	}
	if name, ok := strings.CutSuffix(written, "[]"); ok {
		return name, List
	}
	return written, Line
}

// A Place is a keyword's name with the name of its block.
type Place struct{ Block, Name string }

// All iterates over the keywords in the order of the table.
func All() iter.Seq2[Place, Keyword] {
	return func(yield func(Place, Keyword) bool) {
		for _, s := range slices.Concat(keepalivedSections, heartbeatSections) {
			for _, r := range s.rows {
				for written := range strings.FieldsSeq(r.names) {
					name, shape := cutShape(written)
					for block := range strings.FieldsSeq(s.blocks) {
						if !yield(Place{block, name}, Keyword{r.treatment, r.text, r.condition, shape, r.isTask, s.isVRRP}) {
							return
						}
					}
				}
			}
		}
	}
}

type index struct {
	byPlace map[Place]Keyword
	// keepalivedPlaces has the places of keepalived's keywords by their names in lower case.
	keepalivedPlaces map[string][]Place
}

var loadIndex = sync.OnceValue(func() index {
	x := index{map[Place]Keyword{}, map[string][]Place{}}
	for place, k := range All() {
		x.byPlace[place] = k
		if lower := strings.ToLower(place.Name); place.Block != HAConf && place.Block != HAResources {
			x.keepalivedPlaces[lower] = append(x.keepalivedPlaces[lower], place)
		}
	}
	return x
})

// Find looks a keyword up in a block.
func Find(block, name string) (Keyword, bool) {
	k, found := loadIndex().byPlace[Place{block, name}]
	return k, found
}

// KeepalivedPlaces returns the places in which keepalived knows a word, in any letter case.
func KeepalivedPlaces(name string) []Place {
	return loadIndex().keepalivedPlaces[strings.ToLower(name)]
}

// Note returns the line that names a statement with this keyword.
func (k Keyword) Note(name string) string {
	return name + " is not taken: " + strings.ReplaceAll(k.Text, "`", "")
}
