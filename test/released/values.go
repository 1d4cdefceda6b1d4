package released

import (
	"fmt"
	"reflect"
)

// FieldValues returns a line for each exported field below v that is set, with its place and its
// value. A list of them shows that a recording is read as the release read it, and it stays
// true when a later version adds fields.
func FieldValues(name string, v any) []string { return describeValue(name, reflect.ValueOf(v)) }

func describeValue(path string, v reflect.Value) (all []string) {
	if !v.IsValid() || v.IsZero() {
		return nil
	}
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		return describeValue(path, v.Elem())
	case reflect.Struct:
		if text, is := v.Interface().(fmt.Stringer); is && !v.Type().Field(0).IsExported() {
			return []string{path + " = " + text.String()}
		}
		for f, field := range v.Fields() {
			if f.IsExported() {
				all = append(all, describeValue(path+"."+f.Name, field)...)
			}
		}
		return all
	case reflect.Slice, reflect.Array:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return []string{fmt.Sprintf("%s = %x", path, v)}
		}
		for i := range v.Len() {
			all = append(all, describeValue(fmt.Sprintf("%s[%d]", path, i), v.Index(i))...)
		}
		return all
	case reflect.String:
		return []string{fmt.Sprintf("%s = %q", path, v.String())}
	}
	if v.CanInt() || v.CanUint() { // not by a String method, whose text is for people
		return []string{fmt.Sprintf("%s = %d", path, v.Interface())}
	}
	return []string{fmt.Sprintf("%s = %v", path, v)}
}
