package cli

import (
	"context"
	"fmt"
	"io"
	"sync"
	"time"

	"saru/internal/printable"
	"saru/internal/task"
)

// ShowProgress shows a long command's elapsed time and state on one line of w, if w is a
// terminal. The returned function erases the line.
func ShowProgress(ctx context.Context, w io.Writer, state func(context.Context) string) (done func()) {
	if _, terminal := screenOf(w); !terminal {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	var showing sync.WaitGroup
	showing.Go(func() {
		defer fmt.Fprint(w, "\r"+restOfLine)
		for start := time.Now(); task.Pause(ctx, 500*time.Millisecond); {
			line := fmt.Sprintf("%2d s  %s", time.Since(start)/time.Second, state(ctx))
			s, _ := screenOf(w)
			fmt.Fprint(w, "\r"+s.cut(printable.Text(line))+restOfLine)
		}
	})
	return func() {
		cancel()
		showing.Wait()
	}
}
