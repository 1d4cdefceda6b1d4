package checkd

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"testing"

	"saru/internal/checkd/api"
	"saru/internal/checkd/settings"
)

// fixedAnswer has the addresses of every name. Without any, its lookups time out.
type fixedAnswer string

func (a fixedAnswer) LookupNetIP(context.Context, string, string) (all []netip.Addr, _ error) {
	for s := range strings.FieldsSeq(string(a)) {
		all = append(all, netip.MustParseAddr(s))
	}
	if all == nil {
		return nil, &net.DNSError{IsTimeout: true}
	}
	return all, nil
}

func TestHostNameWithANewAddressIsReportedAsAProblem(t *testing.T) {
	d := &daemon{events: &eventLogger{log: slog.New(slog.DiscardHandler)}, reloader: new(reloader)}
	hosts := []settings.Host{{Name: "web", Addr: netip.MustParseAddr("10.0.0.2")}}
	d.reloader.activeConfig.Store(&activeConfig{Settings: &settings.Settings{ResolvedHosts: hosts}})
	w := hostWatcher{daemon: d}
	for i, step := range []struct {
		answer fixedAnswer
		moved  bool
	}{
		{"10.0.0.1 10.0.0.2", false},
		{"10.0.0.3", false},
		{"10.0.0.2", false},
		{"10.0.0.3", false},
		{"", false},
		{"10.0.0.3", true},
		{"", true},
		{"10.0.0.2", false},
	} {
		d.Loader.Resolver = step.answer
		w.lookUpHosts(t.Context(), hosts)
		var st api.Status
		if w.addToStatus(&st); strings.Contains(strings.Join(st.Problems, ""), "the address 10.0.0.3 since") != step.moved {
			t.Errorf("step %d: %q", i, st.Problems)
		}
	}
}
