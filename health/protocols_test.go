package health

import (
	"strings"
	"testing"
)

// The error goes to the log and to 'checkd status'.
func TestErrorForInvalidHTTPPathDoesNotQuoteIt(t *testing.T) {
	for _, path := range []string{"health?token=secret", "http://u:secret@host:port/", "http:///secret", "/secret\n"} {
		if err := (&HTTP{Path: path}).Validate(); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: %v", path, err)
		}
	}
}
