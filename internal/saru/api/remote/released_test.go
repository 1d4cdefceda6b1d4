package remote

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"

	"saru/internal/seal"
	"saru/test/lib/released"
)

// The test data has one frame for each kind of request that a release's director makes. The
// frames are not sealed, since the seal differs for each connection. Each request is still
// handled and answered as it was.
func TestReleasedRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var all []string
		for i, frame := range released.Lines(t, released.Newest.Version+"/requests") {
			d := newTestDirector(t, nil)
			d.Handle = func(_ context.Context, r *Request) ([]byte, error) {
				all = append(all, released.FieldValues(fmt.Sprint(i+1), r)...)
				return []byte("answer"), nil
			}
			conn := d.dial()
			// The deferred call matters only if the test fails.
			defer conn.Close()
			stream, err := seal.Client(conn, d.Share.Keys, "saru request 1 web")
			if err == nil {
				err = stream.Write([]byte(frame))
			}
			if err != nil {
				t.Fatal(err)
			}
			var h struct{ Size int }
			err = receiveJSON(stream, &h)
			if answer, _ := stream.Read(); err != nil || h.Size != len("answer") || string(answer) != "answer" {
				t.Errorf("%s is answered with %+v and %q: %v", frame, h, answer, err)
			}
			conn.Close()
			d.serving.Wait()
		}
		released.CheckOffered(t, released.Newest.Version+"/contents", all)
	})
}

func TestReleasedFields(t *testing.T) {
	released.CheckOffered(t, "fields", append(released.JSONFields(t, "request", Request{}), released.JSONFields(t, "head", answerHeader{})...))
}
