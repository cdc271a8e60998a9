package millstream

import (
	"context"
	"math"
	"sync"
	"time"
)

// bell wakes one goroutine. A ring is kept until it is heard.
type bell chan struct{}

func newBell() bell { return make(bell, 1) }

func (b bell) ring() {
	select {
	case b <- struct{}{}:
	default:
	}
}

// condition is like sync.Cond, but a wait ends with its context. Both methods need the lock.
type condition struct{ changed chan struct{} }

func (c *condition) wait(ctx context.Context, mu *sync.Mutex) error {
	if c.changed == nil {
		c.changed = make(chan struct{})
	}
	changed := c.changed
	mu.Unlock()
	defer mu.Lock()
	return awaitClosed(ctx, changed)
}

func (c *condition) broadcast() {
	if c.changed != nil {
		close(c.changed)
		c.changed = nil
	}
}

// awaitClosed prefers the channel if the context has ended too.
func awaitClosed(ctx context.Context, done <-chan struct{}) error {
	select {
	case <-done:
		return nil
	default:
	}
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// alarm tells a loop what is due, and remembers the nearest moment that was not.
type alarm struct{ now, next time.Time }

func (a *alarm) due(moment time.Time) bool {
	if !moment.After(a.now) {
		return true
	}
	if a.next.IsZero() || moment.Before(a.next) {
		a.next = moment
	}
	return false
}

func duration(ms uint32) time.Duration { return time.Duration(ms) * time.Millisecond }

func milliseconds(d time.Duration) uint32 { return uint32(min(d.Milliseconds(), math.MaxInt32)) }
