package millstream

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"
)

const (
	pauseMin        = 50 * time.Millisecond
	pauseMax        = 250 * time.Millisecond
	warningInterval = time.Minute
)

// retry spaces the attempts at one thing. The zero value is due at once.
type retry struct {
	at    time.Time
	pause time.Duration
	last  *Error
}

func (r *retry) failed(err *Error) {
	r.pause = min(max(2*r.pause, pauseMin), pauseMax)
	// Jitter keeps clients that failed together from coming back together.
	if at := time.Now().Add(max(r.pause-rand.N(r.pause/4), err.retryAfter)); at.After(r.at) {
		r.at = at
	}
	r.last = err
}

func (r *retry) denied(err *Error) {
	r.at, r.last = time.Now().Add(max(denialPause, err.retryAfter)), err
}

// sleep reports false if the context ends before the next attempt is due.
func (r *retry) sleep(ctx context.Context) bool {
	select {
	case <-time.After(time.Until(r.at)):
		return true
	case <-ctx.Done():
		return false
	}
}

// warnings logs each kind of trouble once, and then rarely.
type warnings struct {
	logger *slog.Logger
	mu     sync.Mutex
	logged map[[2]string]time.Time
}

func (w *warnings) log(message string, err *Error, attributes ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	kind := [2]string{message, err.Reason}
	if time.Since(w.logged[kind]) >= warningInterval {
		w.logged[kind] = time.Now()
		w.logger.Warn("millstream: "+message, append(attributes, "reason", err.Reason, "error", err.Message)...)
	}
}
