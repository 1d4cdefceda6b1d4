package inherit

import (
	"fmt"

	"saru/internal/daemon/checklist"
)

// An Origin is the value of a key that can be inherited, and the place that it comes from.
type Origin struct {
	// Subject is "directors", "key" or "name".
	Subject, Value string
	// Place is such as "cluster.join in /etc/saru/saru.toml", or "" for a default.
	Place string
}

// Choose returns the first origin that has a value: the daemon's own file, then saru.toml, then
// the default.
func Choose(subject string, own, inherited Origin, otherwise string) Origin {
	for _, o := range []Origin{own, inherited} {
		if o.Value != "" {
			o.Subject = subject
			return o
		}
	}
	return Origin{Subject: subject, Value: otherwise}
}

// At returns the Origin of a value that a key in the file at path gives.
func At(value, key, path string) Origin { return Origin{Value: value, Place: key + " in " + path} }

// NodeOrigin returns cluster.node. v may be nil.
func (v *Values) NodeOrigin() Origin {
	if v == nil {
		return Origin{}
	}
	return At(v.Node, "cluster.node", v.Path)
}

// KeyFileOrigin returns cluster.key_file. v may be nil.
func (v *Values) KeyFileOrigin() Origin {
	if v == nil {
		return Origin{}
	}
	return At(v.KeyFile, "cluster.key_file", v.Path)
}

// DirectorsOrigin returns the nodes of cluster.join. v may be nil.
func (v *Values) DirectorsOrigin() Origin {
	if v == nil || v.IsAlone {
		return Origin{}
	}
	return At(Join(v.Nodes), "cluster.join", v.Path)
}

// Join returns the values with commas between them.
func Join[T any](values []T) (text string) {
	for i, v := range values {
		if i > 0 {
			text += ", "
		}
		text += fmt.Sprint(v)
	}
	return text
}

// ListOrigins adds an item for each origin that has a value.
func ListOrigins(l *checklist.List, origins []Origin) {
	for _, o := range origins {
		switch {
		case o.Value == "":
		case o.Place == "":
			l.Detailf(o.Subject, "%s (the default)", o.Value)
		default:
			l.Detailf(o.Subject, "%s (%s)", o.Value, o.Place)
		}
	}
}
