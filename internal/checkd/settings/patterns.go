package settings

import (
	"reflect"
	"strings"

	"saru/internal/perlre"
)

// remarkOnPatterns remarks on the patterns in a check's parameters, at any depth, that may
// not mean what they mean in Perl.
func (b *builder) remarkOnPatterns(at Place, parameters reflect.Value) {
	switch v := reflect.Indirect(parameters); v.Kind() {
	case reflect.Slice:
		for _, element := range v.Seq2() {
			b.remarkOnPatterns(at, element)
		}
	case reflect.Struct:
		for field, value := range v.Fields() {
			if field.Name != "Expect" && field.Name != "Reject" || value.Kind() != reflect.String {
				b.remarkOnPatterns(at, value)
			} else if re, err := perlre.Compile(value.String()); err == nil && re.Remark() != "" {
				b.Remarkf(at, "%s = %q: %s", strings.ToLower(field.Name), value, re.Remark())
			}
		}
	}
}
