package inherit

import (
	"errors"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"saru/internal/base/input"
)

// cluster.join also lists the witnesses, which run neither syncd nor checkd. Only saru learns which
// nodes they are. It keeps their addresses in a file beside its control socket, so that the other
// daemons know them from their start, and while saru is stopped.

// WitnessPollInterval is how often a daemon should call ListDirectors.
const WitnessPollInterval = time.Second

// maxWitnessFileSize has ample room for maxNodes addresses.
const maxWitnessFileSize = 4 << 10

// WitnessFile returns the path of the list of witnesses of the saru with that control socket.
func WitnessFile(saruSocket string) string { return saruSocket + ".witnesses" }

// ReadWitnesses returns the addresses in the file. Without a readable file no witness is known.
func ReadWitnesses(path string) (all []netip.Addr) {
	text, _ := input.ReadFile(path, maxWitnessFileSize)
	for word := range strings.FieldsSeq(string(text)) {
		if a, err := netip.ParseAddr(word); err == nil {
			all = append(all, a)
		}
	}
	return all
}

// WriteWitnesses replaces the file at once. Of a list that is too long it keeps the end.
func WriteWitnesses(path string, all []netip.Addr) error {
	var text []byte
	for _, a := range all[max(0, len(all)-maxNodes):] {
		text = append(a.AppendTo(text), '\n')
	}
	temporary := path + ".new"
	if err := os.WriteFile(temporary, text, 0o600); err != nil {
		return errors.Join(err, os.RemoveAll(temporary))
	}
	return os.Rename(temporary, path)
}

// MayHaveWitnesses reports whether the result of ListDirectors can change. v may be nil.
func (v *Values) MayHaveWitnesses() bool { return v != nil && v.witnessFile != "" }

// ListDirectors returns v.Nodes without the witnesses that saru knows now. It is never empty.
func (v *Values) ListDirectors() []netip.Addr {
	if !v.MayHaveWitnesses() {
		return v.Nodes
	}
	witnesses := ReadWitnesses(v.witnessFile)
	directors := slices.DeleteFunc(slices.Clone(v.Nodes), func(a netip.Addr) bool { return slices.Contains(witnesses, a) })
	if len(directors) == 0 {
		return v.Nodes
	}
	return directors
}
