package released

import (
	"encoding"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// maybe marks a field that is left out when it is empty.
const maybe = ", or none"

// Fields returns the fields of v as JSON, each with its place and its type.
func Fields(t *testing.T, name string, v any) []string {
	t.Helper()
	return fields(t, "json", name, reflect.TypeOf(v), "", nil)
}

// Keys returns the keys of a configuration file, each with its place and its type.
// f is the struct that the file is decoded into.
func Keys(t *testing.T, f any) []string {
	t.Helper()
	all := fields(t, "toml", "", reflect.TypeOf(f), "", nil)
	for i, line := range all {
		all[i] = strings.TrimSuffix(strings.TrimPrefix(line, "."), maybe)
	}
	return all
}

func fields(t *testing.T, tag, at string, typ reflect.Type, end string, above []reflect.Type) []string {
	t.Helper()
	for typ.Kind() == reflect.Pointer {
		typ = typ.Elem()
	}
	if k := ownForm(t, typ); k != "" {
		return []string{at + " " + k + end}
	}
	switch typ.Kind() {
	case reflect.Slice, reflect.Array:
		all := fields(t, tag, at+"[]", typ.Elem(), end, above)
		if _, takesOne := reflect.New(typ).Interface().(encoding.TextUnmarshaler); takesOne && tag == "toml" { // a list of one needs no brackets
			all = append(all, fields(t, tag, at, typ.Elem(), end, above)...)
		}
		return all
	case reflect.Map:
		return fields(t, tag, at+"{}", typ.Elem(), end, above)
	case reflect.Struct:
		if slices.Contains(above, typ) {
			return []string{at + " the same again" + end}
		}
		above = append(slices.Clip(above), typ)
		var all []string
		for f := range typ.Fields() {
			name, options, _ := strings.Cut(f.Tag.Get(tag), ",")
			if !f.IsExported() && !f.Anonymous || name == "-" {
				continue
			}
			end := end
			if strings.Contains(options, "omit") {
				end = maybe
			}
			switch {
			case f.Anonymous && name == "":
				all = append(all, fields(t, tag, at, f.Type, end, above)...)
				continue
			case name == "":
				name = f.Name
			}
			all = append(all, fields(t, tag, at+"."+name, f.Type, end, above)...)
		}
		return all
	case reflect.String:
		return []string{at + " string" + end}
	case reflect.Bool:
		return []string{at + " boolean" + end}
	default:
		return []string{at + " number" + end}
	}
}

// ownForm returns the JSON type of what encodes itself, or "".
func ownForm(t *testing.T, typ reflect.Type) string {
	t.Helper()
	if !typ.Implements(reflect.TypeFor[json.Marshaler]()) && !typ.Implements(reflect.TypeFor[encoding.TextMarshaler]()) {
		return ""
	}
	b, err := json.Marshal(reflect.Zero(typ).Interface())
	if err != nil {
		t.Fatalf("%v: %v", typ, err)
	}
	switch b[0] {
	case '"':
		return "string"
	case '[':
		return "list"
	case '{':
		return "object"
	case 't', 'f':
		return "boolean"
	}
	return "number"
}
