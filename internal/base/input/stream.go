package input

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
)

// ErrStopped is the error of a reader whose context has ended.
var ErrStopped = errors.New("stopped by a signal while reading")

// A stream is a path on the command line, which may be a pipe or a device.
type stream struct {
	ctx  context.Context
	once sync.Once
	// info is nil unless the path was a pipe or a device when it was first read.
	info os.FileInfo
	text []byte
	err  error
}

// streams maps absolute paths to *stream. It belongs to the process, as the command line does.
var streams sync.Map

// AllowStreams lets the first ReadFile of each path read a pipe or a device, and wait for its end
// until ctx ends. A pipe has its content only once, so later calls return the same content.
func AllowStreams(ctx context.Context, paths ...string) {
	for _, path := range paths {
		streams.Store(absolute(path), &stream{ctx: ctx})
	}
}

// CheckReloadable refuses the reload of a path whose content came from a pipe or a device.
// ReadFile would return the old content, and the reload would seem to have worked.
func CheckReloadable(path string) error {
	if s := lookupStream(path); s != nil && s.isAt(path) {
		return refusal(path + " is a pipe or a device, which is read only at the start; restart, or use a regular file")
	}
	return nil
}

func absolute(path string) string {
	if abs, err := filepath.Abs(path); err == nil {
		return abs
	}
	return path
}

func lookupStream(path string) *stream {
	found, _ := streams.Load(absolute(path))
	s, _ := found.(*stream)
	return s
}

func (s *stream) isAt(path string) bool {
	info, err := os.Stat(path)
	return err == nil && s.info != nil && isStream(info) && os.SameFile(info, s.info)
}

func readIfAllowedStream(path string, limit int) (text []byte, ok bool, err error) {
	s := lookupStream(path)
	if s == nil {
		return nil, false, nil
	}
	s.once.Do(func() {
		info, err := os.Stat(path)
		if err != nil || !isStream(info) {
			return
		}
		s.info = info
		s.text, s.err = UntilStopped(s.ctx, func() ([]byte, error) {
			f, err := os.Open(path)
			if err != nil {
				return nil, err
			}
			defer f.Close()
			return ReadAll(f, path, limit)
		})
	})
	return s.text, s.isAt(path), s.err
}

// UntilStopped returns the result of read, or ErrStopped as soon as ctx ends. read then goes on
// in the background, so it must share no variables with the caller's further work.
func UntilStopped[T any](ctx context.Context, read func() (T, error)) (none T, _ error) {
	var result T
	done := make(chan error, 1)
	go func() {
		var err error
		result, err = read()
		done <- err
	}()
	select {
	case err := <-done:
		return result, err
	case <-ctx.Done():
		return none, ErrStopped
	}
}
