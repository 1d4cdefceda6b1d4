package cli

import (
	"context"
	"log"
	"log/slog"
	"strings"
)

// SetDefaultLogger sends what libraries write to the packages log and slog to the logger.
func SetDefaultLogger(logger *slog.Logger) {
	slog.SetDefault(logger)
	log.SetOutput(libraryWriter{logger})
}

// A libraryWriter logs each line of package log. The complaints of net/http about an HTTP/2
// server are for debugging: each run of a check would repeat them, and its cause names the error.
type libraryWriter struct{ logger *slog.Logger }

func (w libraryWriter) Write(b []byte) (int, error) {
	line, level := strings.TrimSuffix(string(b), "\n"), slog.LevelInfo
	if strings.HasPrefix(line, "protocol error: received ") || strings.HasPrefix(line, "http2: Transport received ") {
		level = slog.LevelDebug
	}
	w.logger.Log(context.Background(), level, line)
	return len(b), nil
}
