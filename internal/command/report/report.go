package report

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"saru/internal/base/printable"
)

const (
	// MaxDuration is how long a report waits for its parts.
	MaxDuration = 30 * time.Second
	// maxPartSize bounds the text of each part, in bytes.
	maxPartSize = 48 << 10
)

const head = `This report contains addresses and names: those of the directors, their
interfaces and routes, the services, the real servers, and perhaps clients.
Read it before you pass it on. It has not been sent anywhere.

It leaves out keys, passwords, comments, commands, and what checks send and
expect. ` + hidden + ` stands for such a value, and for each word that is not
known to be harmless.
`

// Options says what to report on.
type Options struct {
	// ConfigPath is saru's configuration. The other daemons' files are in its folder.
	ConfigPath string
	Version    string
	// ToolDirs has the folders in which programs are looked for, in their order.
	ToolDirs []string
	// Timeout replaces MaxDuration if it is not 0.
	Timeout time.Duration
}

// A part is a section of the report.
type part struct {
	title string
	// gather runs beside that of all other parts. It may return content together with an error.
	gather func(context.Context) (content, error)
}

// The content of a part becomes text in two steps, because one part has the names that
// another uses.
type content struct {
	// teach tells the filter about harmless names and about secrets. It may be nil.
	teach func(*wordFilter)
	// format returns the text. It is nil if there is none.
	format func(*wordFilter) string
}

// trustedText returns content that cannot have a secret.
func trustedText(text string) content {
	return content{format: func(*wordFilter) string { return text }}
}

// filteredText returns content of which only the known words are shown.
func filteredText(text string) content {
	return content{format: func(f *wordFilter) string { return f.filterText(text) }}
}

type result struct {
	content
	err error
}

var errNoAnswer = errors.New("no answer in time")

// Write gathers the report and writes it to w.
func Write(ctx context.Context, w io.Writer, o Options) error {
	o.Timeout = cmp.Or(o.Timeout, MaxDuration)
	parts := slices.Concat(o.listMachineParts(), o.listDaemonParts(), o.listKernelParts(), o.listJournalParts())
	results := gatherParts(ctx, parts, o.Timeout)
	if ctx.Err() != nil {
		return errors.New("interrupted")
	}
	f := newWordFilter()
	for _, name := range slices.Concat(listMachineNames(), o.ToolDirs, []string{o.ConfigPath, o.Version}) {
		f.allowName(name)
	}
	for _, r := range results {
		if r.teach != nil {
			r.teach(f)
		}
	}

	var missing, body strings.Builder
	for i, r := range results {
		fmt.Fprintf(&body, "\n==== %s\n", parts[i].title)
		if r.format != nil {
			body.WriteString(cutText(r.format(f)))
		}
		if r.err != nil {
			reason := f.filterText(printable.Line(printable.Shorten(r.err.Error()), ' '))
			fmt.Fprintf(&body, "MISSING: %s\n", reason)
			fmt.Fprintf(&missing, "  %s: %s\n", parts[i].title, reason)
		}
	}
	text := fmt.Sprintf("saru report of %s\n\n%s", time.Now().Format("2006-01-02 15:04:05 -0700"), head)
	if missing.Len() > 0 {
		text += "\nMissing or incomplete:\n" + missing.String()
	}
	_, err := io.WriteString(w, printable.Text(text+body.String()))
	return err
}

// gatherParts returns a result for each part. It does not wait for a part that ignores the
// timeout, as a read from a dead file server does.
func gatherParts(ctx context.Context, parts []part, timeout time.Duration) []result {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	pending := make([]chan result, len(parts))
	for i, p := range parts {
		pending[i] = make(chan result, 1)
		go func() {
			c, err := p.gather(ctx)
			pending[i] <- result{c, err}
		}()
	}
	// A program that was killed at the timeout needs a moment to deliver what it has printed.
	giveUp, stop := context.WithTimeout(context.WithoutCancel(ctx), timeout+2*killDelay)
	defer stop()
	results := make([]result, len(parts))
	for i := range parts {
		select {
		case results[i] = <-pending[i]:
		case <-giveUp.Done():
			results[i].err = errNoAnswer
			if len(pending[i]) > 0 {
				results[i] = <-pending[i]
			}
		}
	}
	return results
}

// cutText returns whole lines of at most maxPartSize bytes, and says if that is not all.
func cutText(text string) string {
	text = strings.TrimRight(text, "\n")
	if text == "" {
		return ""
	}
	if len(text) <= maxPartSize {
		return text + "\n"
	}
	return keepWholeLines(text[:maxPartSize]) + "(the rest is cut off)\n"
}

func keepWholeLines(text string) string { return text[:strings.LastIndexByte(text, '\n')+1] }
