package program

import (
	"os"
	"testing"
	"time"
)

// The buffer has no reading goroutine, like one whose goroutine has got no processor time yet.
func TestOutputIsKeptWhenItsReaderIsLate(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	defer w.Close()
	raw, err := r.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	o := &outputBuffer{readEnd: raw}
	if got := o.awaitEOF(time.Now()); len(got) != 0 {
		t.Errorf("an empty pipe gave %q", got)
	}
	if _, err := w.WriteString("load 5\n"); err != nil {
		t.Fatal(err)
	}
	if got := string(o.awaitEOF(time.Now())); got != "load 5\n" {
		t.Errorf("the output is %q; want what the program wrote", got)
	}
}
