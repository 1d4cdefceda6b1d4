package checker_test

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"time"

	"saru/health"
	"saru/health/checker"
)

// An HTTP check passes for a page that has the expected text, and fails for a missing page.
func ExampleRun() {
	mux := http.NewServeMux()
	mux.HandleFunc("/health", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ready") })
	server := httptest.NewServer(mux)
	defer server.Close()
	target := netip.MustParseAddrPort(server.Listener.Addr().String())

	for _, path := range []string{"/health", "/missing"} {
		check := &health.Check{
			Name: "web", Kind: "http", Protocol: &health.HTTP{Path: path, Expect: "^ready"},
			Timeout: 10 * time.Second,
		}
		targetCheck, err := check.ForTarget(target, health.ServiceID{})
		if err != nil {
			log.Fatal(err)
		}
		result := checker.Run(context.Background(), targetCheck)
		fmt.Println(path, result.Outcome)
		if result.Outcome != checker.Passed {
			fmt.Println(result.Cause)
		}
	}
	// Output:
	// /health passed
	// /missing failed
	// GET: the server answered "404 Not Found"
}
