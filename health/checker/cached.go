package checker

import (
	"sync"
	"time"
)

// A cached holds what was last read from some files.
type cached[T any] struct {
	mu    sync.Mutex
	value T
	read  time.Time
}

// get calls load if the value is older than maxAge. An error is a fault of this machine.
// It is not kept, so a file that returns takes effect at once.
func (c *cached[T]) get(maxAge time.Duration, load func() (T, error)) (T, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.read) >= maxAge {
		value, err := load()
		if err != nil {
			return value, localError{err}
		}
		c.value, c.read = value, time.Now()
	}
	return c.value, nil
}
