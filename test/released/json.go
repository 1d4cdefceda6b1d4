package released

import (
	"encoding"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// optionalSuffix marks a field that is left out when it is empty.
const optionalSuffix = ", or none"

// JSONFields returns the fields of v as JSON, each with its place and its type.
func JSONFields(t *testing.T, name string, v any) []string {
	t.Helper()
	return describeType(t, "json", name, reflect.TypeOf(v), "", nil)
}

// ConfigKeys returns the keys of a configuration file, each with its place and its type.
// f is the struct that the file is decoded into.
func ConfigKeys(t *testing.T, f any) []string {
	t.Helper()
	all := describeType(t, "toml", "", reflect.TypeOf(f), "", nil)
	for i, line := range all {
		all[i] = strings.TrimSuffix(strings.TrimPrefix(line, "."), optionalSuffix)
	}
	return all
}

func describeType(t *testing.T, tag, path string, typ reflect.Type, suffix string, enclosing []reflect.Type) []string {
	t.Helper()
	for typ.Kind() == reflect.Pointer {
		typ = typ.Elem()
	}
	if k := marshalerType(t, typ); k != "" {
		return []string{path + " " + k + suffix}
	}
	switch typ.Kind() {
	case reflect.Slice, reflect.Array:
		all := describeType(t, tag, path+"[]", typ.Elem(), suffix, enclosing)
		if _, takesOne := reflect.New(typ).Interface().(encoding.TextUnmarshaler); takesOne && tag == "toml" { // a list of one needs no brackets
			all = append(all, describeType(t, tag, path, typ.Elem(), suffix, enclosing)...)
		}
		return all
	case reflect.Map:
		return describeType(t, tag, path+"{}", typ.Elem(), suffix, enclosing)
	case reflect.Struct:
		if slices.Contains(enclosing, typ) {
			return []string{path + " the same again" + suffix}
		}
		enclosing = append(slices.Clip(enclosing), typ)
		var all []string
		for f := range typ.Fields() {
			name, options, _ := strings.Cut(f.Tag.Get(tag), ",")
			if !f.IsExported() && !f.Anonymous || name == "-" {
				continue
			}
			suffix := suffix
			if strings.Contains(options, "omit") {
				suffix = optionalSuffix
			}
			switch {
			case f.Anonymous && name == "":
				all = append(all, describeType(t, tag, path, f.Type, suffix, enclosing)...)
				continue
			case name == "":
				name = f.Name
			}
			all = append(all, describeType(t, tag, path+"."+name, f.Type, suffix, enclosing)...)
		}
		return all
	case reflect.String:
		return []string{path + " string" + suffix}
	case reflect.Bool:
		return []string{path + " boolean" + suffix}
	default:
		return []string{path + " number" + suffix}
	}
}

// marshalerType returns the JSON type of what encodes itself, or "".
func marshalerType(t *testing.T, typ reflect.Type) string {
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
