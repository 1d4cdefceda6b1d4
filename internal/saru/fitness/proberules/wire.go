package proberules

import (
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// A report is encoded as short text, because gossip has little room. It has three characters,
// and then seven for each director, as in "2tw3fa9c1s0b77d2x".
//
//	0, 1, 2   the LANReach
//	t or -    whether an ACK probe was answered
//	w or o    whether the sender has its whole share, or a reduced one
//	3fa9c1    a director: the start of the SHA-256 of its name
//	s         the sender's View of that director
//
// A semicolon and five numbers in base 36 may follow, as in ";1ekf,v,w,0,0": the ListID, Answered,
// Failing and HasScatteredFailures of the ServiceResults, and the RouterID. Release 0.2.0 skips
// them as unknown directors. BlockedServices is a sixth number, and FailedByDirector gives one more for
// each director, in the order of the views. Zeros at the end of these are left out.
//
// Further numbers, and unknown letters, are reserved for later versions.
const (
	reportHeaderSize = 3
	directorIDSize   = 6
	encodedViewSize  = directorIDSize + 1
	numberBase       = 36
)

// letterByView has the encoding of each view.
var letterByView = map[View]byte{ViewServing: 's', ViewDoubtful: 'd', ViewUnclear: 'u', ViewNoRealServer: 'n', ViewRefusing: 'r', ViewSilent: 'x'}

func shortDirectorID(name string) string {
	sum := sha256.Sum256([]byte(name))
	return hex.EncodeToString(sum[:directorIDSize/2])
}

// Text encodes the report.
func (r Report) Text() string {
	b := []byte{'0' + byte(r.LANReach), '-', 'w'}
	if r.WasACKProbeAnswered {
		b[1] = 't'
	}
	if r.HasReducedShare {
		b[2] = 'o'
	}
	sets := []ServiceSet{r.BlockedServices}
	for _, name := range slices.Sorted(maps.Keys(r.ViewByDirector)) {
		if l, known := letterByView[r.ViewByDirector[name]]; known {
			b = append(append(b, shortDirectorID(name)...), l)
			sets = append(sets, r.FailedByDirector[name])
		}
	}
	for len(sets) > 0 && sets[len(sets)-1] == 0 {
		sets = sets[:len(sets)-1]
	}
	if s := r.Services; s.ListID != 0 {
		scattered, separator := uint64(0), byte(';')
		if s.HasScatteredFailures {
			scattered = 1
		}
		for _, n := range []uint64{uint64(s.ListID), uint64(s.Answered), uint64(s.Failing), scattered, uint64(r.RouterID)} {
			b, separator = strconv.AppendUint(append(b, separator), n, numberBase), ','
		}
		for _, set := range sets {
			b = strconv.AppendUint(append(b, separator), uint64(set), numberBase)
		}
	}
	return string(b)
}

// ParseReport decodes the result of Text. It skips directors that are not in names. ok
// is false for malformed text.
func ParseReport(text string, names []string) (r Report, ok bool) {
	if len(text) < reportHeaderSize {
		return r, false
	}
	r = Report{ViewByDirector: map[string]View{}, WasACKProbeAnswered: text[1] == 't', HasReducedShare: text[2] == 'o'}
	if reach := LANReach(text[0] - '0'); reach <= HearsLANHosts {
		r.LANReach = reach
	}
	text, numbers, _ := strings.Cut(text[reportHeaderSize:], ";")
	numbers = r.parseNumbers(numbers)
	r.BlockedServices, numbers = cutServiceSet(numbers)
	for ; len(text) >= encodedViewSize; text = text[encodedViewSize:] {
		var failed ServiceSet
		failed, numbers = cutServiceSet(numbers)
		i := slices.IndexFunc(names, func(name string) bool { return strings.HasPrefix(text, shortDirectorID(name)) })
		if i < 0 {
			continue
		}
		for v, l := range letterByView {
			if l == text[directorIDSize] {
				r.ViewByDirector[names[i]] = v
				r.setFailedServices(names[i], failed)
			}
		}
	}
	return r, true
}

// parseNumbers decodes the five numbers after the semicolon, and returns the rest. It ignores malformed text.
func (r *Report) parseNumbers(text string) string {
	var n [5]uint64
	for i, bitSize := range [...]int{16, 64, 64, 64, 16} {
		field, rest, _ := strings.Cut(text, ",")
		number, err := strconv.ParseUint(field, numberBase, bitSize)
		lacksListID := i == 0 && number == 0
		if err != nil || lacksListID {
			return ""
		}
		n[i], text = number, rest
	}
	r.Services = ServiceResults{ListID: uint16(n[0]), Answered: ServiceSet(n[1]), Failing: ServiceSet(n[2]), HasScatteredFailures: n[3]&1 != 0}
	r.RouterID = uint16(n[4])
	return text
}

// cutServiceSet decodes the next number. The set is empty if there is none.
func cutServiceSet(text string) (_ ServiceSet, rest string) {
	field, rest, _ := strings.Cut(text, ",")
	set, err := strconv.ParseUint(field, numberBase, 64)
	if err != nil {
		return 0, rest
	}
	return ServiceSet(set), rest
}

func (r *Report) setFailedServices(name string, failed ServiceSet) {
	if failed == 0 {
		return
	}
	if r.FailedByDirector == nil {
		r.FailedByDirector = map[string]ServiceSet{}
	}
	r.FailedByDirector[name] = failed
}
