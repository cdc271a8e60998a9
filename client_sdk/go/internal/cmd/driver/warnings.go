package main

import (
	"io"
	"log/slog"
	"os"
	"sync"

	millstream "millstream.dev/sdk/go"
)

// warnings collects the lines that the clients log, and copies them to stderr.
type warnings struct {
	mu    sync.Mutex
	lines []string
}

func (w *warnings) option() millstream.Option {
	handler := slog.NewTextHandler(io.MultiWriter(w, os.Stderr), &slog.HandlerOptions{Level: slog.LevelWarn})
	return millstream.WithLogger(slog.New(handler))
}

// Write receives one line for each call.
func (w *warnings) Write(line []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lines = append(w.lines, string(line))
	return len(line), nil
}

func (w *warnings) take() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	lines := append([]string{}, w.lines...)
	w.lines = nil
	return lines
}
