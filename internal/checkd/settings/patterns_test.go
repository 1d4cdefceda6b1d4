package settings

import (
	"reflect"
	"strings"
	"testing"

	"saru/health"
)

func TestPatternThatPerlReadsDifferentlyGetsARemark(t *testing.T) {
	b := &builder{Report: new(Report)}
	b.remarkOnPatterns(FileLine{"web.toml", 3}, reflect.ValueOf(&health.HTTP{Expect: `status:\hok`, Reject: `a\X`}))
	if remarks := b.Remarks(); len(remarks) != 1 || !strings.HasPrefix(remarks[0], `web.toml:3: reject = "a\\X": the escape \X`) {
		t.Errorf("the remarks are %q", remarks)
	}
}
