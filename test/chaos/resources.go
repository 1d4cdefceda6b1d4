package chaos

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
)

// A resourceLog follows a resource of [notify] by the lines that its script appends to a file.
type resourceLog struct {
	path string
	// readBytes is the length of the lines that running reflects.
	readBytes int
	running   map[string]bool
}

// script returns the resource. It counts as running from the beginning of its start to the end
// of its stop, which takes longer than a planned move.
func (r *resourceLog) script() string {
	return `#!/bin/sh
case $1 in
start) echo "start ${SARU_NODE%@*}" >>'` + r.path + `'; : >/run/resource ;;
stop) [ -e /run/resource ] || exit 0; sleep 5; rm -f /run/resource; echo "stop ${SARU_NODE%@*}" >>'` + r.path + `' ;;
status) [ -e /run/resource ] || { echo stopped; exit 3; }; echo running ;;
esac
`
}

// recordStop notes that the resource has ended without its script.
func (r *resourceLog) recordStop(director string) error {
	f, err := os.OpenFile(r.path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(f, "stop", director)
	return errors.Join(err, f.Close())
}

// readNewLines returns the directors that have run the resource at the same time since the last call.
func (r *resourceLog) readNewLines() (overlap []string, err error) {
	text, err := os.ReadFile(r.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if r.running == nil {
		r.running = map[string]bool{}
	}
	for line := range strings.Lines(string(text[r.readBytes:])) {
		action, director, _ := strings.Cut(strings.TrimSpace(line), " ")
		if action == "stop" {
			delete(r.running, director)
		} else if r.running[director] = true; len(r.running) > 1 {
			overlap = slices.Sorted(maps.Keys(r.running))
		}
	}
	r.readBytes = len(text)
	return overlap, nil
}
