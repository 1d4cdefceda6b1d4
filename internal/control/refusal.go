package control

import (
	"errors"
	"net/http"

	"saru/internal/config"
)

// A refusal is a daemon's answer to a request that failed.
type refusal struct {
	status int // of HTTP
	text   string
}

func (r *refusal) Error() string { return r.text }

// AsInvalid returns a config.Invalidf if the daemon blamed the request for err, and else err.
func AsInvalid(err error) error {
	if r, is := errors.AsType[*refusal](err); is && r.status == http.StatusBadRequest {
		return config.Invalidf("%w", err)
	}
	return err
}
