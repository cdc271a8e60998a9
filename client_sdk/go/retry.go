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
	// When the attempts began to fail for the reason of the last one.
	since time.Time
}

func (r *retry) failed(err *Error) {
	if r.last == nil || r.last.Reason != err.Reason {
		r.since = time.Now()
	}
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
	// The warnings that the logger has yet to handle.
	pending sync.WaitGroup
	closed  bool
}

func (w *warnings) log(message string, err *Error, attributes ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	kind := [2]string{message, err.Reason}
	if !w.closed && time.Since(w.logged[kind]) >= warningInterval {
		w.logged[kind] = time.Now()
		attributes = append(attributes, "reason", err.Reason, "error", err.Message)
		// The caller may hold the producer's lock, and the logger may send its lines through this client.
		w.pending.Go(func() { w.logger.Warn("millstream: "+message, attributes...) })
	}
}

// close waits for the pending warnings, and drops later ones.
func (w *warnings) close() {
	w.mu.Lock()
	w.closed = true
	w.mu.Unlock()
	w.pending.Wait()
}
