package saru

import (
	"net/http"
	"net/http/httptest"
	"net/netip"
	"path/filepath"
	"testing"
	"time"

	"saru/internal/saru/lease/engine"
	"saru/internal/saru/settings"
	"saru/test/need"
	"saru/test/testnet"
)

// The first share's socket answers for a share that has waited at the boot, also while that one opens.
// It has no engine to ask until its mode is open.
func TestSyncdStopSkipsShareThatIsOpening(t *testing.T) {
	need.Kernel(t, need.Plain)
	routed := &settings.Share{
		ID: 2, Mode: settings.ModeRouted, UsesIPVS: true, VIPs: []netip.Prefix{netip.MustParsePrefix("192.0.2.100/32")},
		Route: settings.Route{Hold: time.Minute}, ControlSocket: filepath.Join(t.TempDir(), "saru.sock"),
	}
	p := newTestProcess(&settings.Share{ID: 1}, routed)
	err := testnet.Within(testnet.NewNamespace(t), func() error {
		rs := newRunningShare(p.shares[1])
		if _, err := rs.mode.open(t.Context(), new(engine.Config)); err != nil {
			return err
		}
		answer := httptest.NewRecorder()
		p.newRouter(p.shares[0], nil).serveSyncdStop(answer, httptest.NewRequest(http.MethodPost, "/syncd-stop", nil))
		if answer.Code != http.StatusOK {
			t.Errorf("the answer is %d: %s", answer.Code, answer.Body)
		}
		return rs.mode.close()
	})
	if err != nil {
		t.Fatal(err)
	}
}
