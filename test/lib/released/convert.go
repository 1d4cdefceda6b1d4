package released

import "reflect"

// Convert returns a value as another version declares it, such as today's Config as that of a
// release. It copies each exported field of To from the field with the same name. It panics if
// there is none, because the release would otherwise run without a setting and nobody would notice.
//
// A value in an interface gets the type of the sample whose type has the same name.
func Convert[To any](from any, samples ...any) (to To) {
	c := converter{samples: samples, pointers: map[any]reflect.Value{}}
	c.convert(reflect.ValueOf(&to).Elem(), reflect.ValueOf(from))
	return to
}

type converter struct {
	samples []any
	// pointers has the copy of each pointer, so that what was shared stays shared.
	pointers map[any]reflect.Value
}

func (c converter) convert(to, from reflect.Value) {
	switch {
	case from.IsZero():
		// A nil function needs no conversion, even if its parameters have other types.
	case from.CanConvert(to.Type()):
		to.Set(from.Convert(to.Type()))
	case to.Kind() == reflect.Slice:
		to.Set(reflect.MakeSlice(to.Type(), from.Len(), from.Len()))
		for i := range from.Len() {
			c.convert(to.Index(i), from.Index(i))
		}
	case to.Kind() == reflect.Pointer:
		copied, exists := c.pointers[from.Interface()]
		if !exists {
			copied = reflect.New(to.Type().Elem())
			c.pointers[from.Interface()] = copied
			c.convert(copied.Elem(), from.Elem())
		}
		to.Set(copied)
	case to.Kind() == reflect.Interface:
		value := reflect.New(c.findSampleType(from.Elem().Type())).Elem()
		c.convert(value, from.Elem())
		to.Set(value)
	case to.Kind() == reflect.Struct:
		for f, field := range to.Fields() {
			if !f.IsExported() {
				continue
			}
			source := from.FieldByName(f.Name)
			if !source.IsValid() {
				panic(from.Type().String() + " has no field " + f.Name)
			}
			c.convert(field, source)
		}
	default:
		panic("cannot convert " + from.Type().String() + " to " + to.Type().String())
	}
}

func (c converter) findSampleType(like reflect.Type) reflect.Type {
	for _, sample := range c.samples {
		if t := reflect.TypeOf(sample); t.String() == like.String() {
			return t
		}
	}
	panic("there is no sample for " + like.String())
}
