package millstream

import (
	"context"
	"runtime"
	"sync/atomic"
	"time"
)

// A goroutine cannot be stopped, so callbacks that never return would otherwise accumulate.
const blockedCallbacksMax = 4

// TokenCallback returns a bearer token and its expiry, which is zero if it is not known. The
// context is done after the request timeout. The client then ignores the result, and may call the
// function again although it has not returned.
//
// The client's messages name only the type of a returned error or a panic, because the text may
// quote a secret. [errors.Is] and [errors.As] find a returned error in the client's error.
type TokenCallback func(ctx context.Context) (token string, expiry time.Time, err error)

// tokenSource protects a client from a callback that blocks or panics.
type tokenSource struct {
	callback TokenCallback
	running  atomic.Int32
}

// obtain runs the callback, and waits for it until ctx is done.
func (s *tokenSource) obtain(ctx context.Context) (*grant, *Error) {
	if s.running.Load() >= blockedCallbacksMax {
		return nil, callbackError("its last %d calls are still blocked", blockedCallbacksMax)
	}
	var next *grant
	failure := callbackError("it ended its goroutine")
	done := make(chan struct{})
	s.running.Add(1)
	go func() {
		defer close(done)
		defer s.running.Add(-1)
		defer func() {
			switch value := recover().(type) {
			case nil:
			case runtime.Error:
				failure = callbackError("it panicked: %v", value)
			default:
				failure = callbackError("it panicked with a value of type %T", value)
			}
		}()
		next, failure = s.call(ctx)
	}()
	if err := awaitClosed(ctx, done); err != nil {
		late := callbackError("it did not return within the request timeout")
		late.cause = err
		return nil, late
	}
	return next, failure
}

func (s *tokenSource) call(ctx context.Context) (*grant, *Error) {
	token, expiry, err := s.callback(ctx)
	if err != nil {
		failure := callbackError("it returned an error of type %T", err)
		failure.cause = err
		return nil, failure
	}
	if !isToken(token) {
		return nil, callbackError("it must return %s", tokenRule)
	}
	next := newGrant("Bearer " + token)
	next.expiry = expiry
	return next, nil
}

func callbackError(format string, arguments ...any) *Error {
	return newError("UNAUTHENTICATED", "the token callback failed: "+format, arguments...).withLoginBackoff()
}
