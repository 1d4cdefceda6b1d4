package proxy

import "testing"

func TestFaultyLoadGivesNoNumber(t *testing.T) {
	const clean = "  700 requests in 7.00s, 230.00KB read\nRequests/sec:    100.00\n"
	sound := sample{100, []float64{1, 0.6}}
	if err := sound.check(clean); err != nil {
		t.Errorf("a sound load: %v", err)
	}
	for name, c := range map[string]struct {
		sample
		report string
	}{
		"broken connection":   {sound, clean + "  Socket errors: connect 0, read 1, write 0, timeout 0\n"},
		"error page":          {sound, clean + "  Non-2xx or 3xx responses: 3\n"},
		"no request":          {sample{0, []float64{1, 1}}, clean},
		"client is the limit": {sample{100, []float64{0.7, 0.7}}, clean},
		"budget is exceeded":  {sample{100, []float64{1, 3}}, clean},
	} {
		if c.check(c.report) == nil {
			t.Errorf("%s: no error", name)
		}
	}
}
