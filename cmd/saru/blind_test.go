package main

import (
	"bytes"
	"context"
	"net/http"
	"os"
	"strings"
	"testing"

	"saru/internal/checkd/cluster/core"
	"saru/internal/control"
)

// A director serves without a checkd, gives its share away while its checkd is blind, and
// takes it back when that checkd dies.
func TestABlindDirectorGivesItsShareAway(t *testing.T) {
	const reason = "this director cannot reach 2 of the 2 healthy real servers"
	l := newLab(t, 2, "")
	d1, d2, socket := l.nodes[0], l.nodes[1], l.dir+"/checkd.sock"
	text, err := os.ReadFile(d1.conf)
	l.must(err)
	l.must(os.WriteFile(d1.conf, bytes.Replace(text, []byte("[control]"), []byte("[control]\ncheckd = '"+socket+"'"), 1), 0o600))
	l.start()

	routes := http.NewServeMux()
	routes.HandleFunc("GET /cluster", func(w http.ResponseWriter, _ *http.Request) { control.WriteJSON(w, core.Status{Blind: reason}) })
	checkd, err := control.Listen("checkd", socket, routes)
	l.must(err)
	ctx, kill := context.WithCancel(t.Context())
	defer kill()
	ended := make(chan error, 1)
	go func() { ended <- checkd.Run(ctx) }()

	l.until("d2 has all buckets", func(open map[string]int) bool { return open[d2.name] == 256 })
	for _, command := range []string{"status", "health"} {
		if out, _ := d1.saru(command); !strings.Contains(out, "degraded") || !strings.Contains(out, "checkd: "+reason) {
			t.Errorf("%s lacks the reason:\n%s", command, out)
		}
	}
	kill()
	l.must(<-ended)
	l.until("both serve again", l.shared(2))
}
