package millstream

import (
	"context"
	"encoding/base64"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

const (
	// The pause after rejected credentials or a failed token callback.
	loginBackoff = time.Second
	// A node accepts 16 KiB of headers, and the other headers need space too.
	tokenBytesMax = 15 << 10
	tokenRule     = "a token of at most 15 KiB of printable ASCII characters without spaces"
)

// WithPassword authenticates with a user name and password.
func WithPassword(user, password string) Option {
	if user == "" || password == "" || strings.Contains(user, ":") {
		return func(s *settings) { s.loginProblem = "WithPassword needs a password, and a user name without a colon" }
	}
	return withHeader("Basic " + base64.StdEncoding.EncodeToString([]byte(user+":"+password)))
}

// WithToken authenticates with an API token or a JWT.
func WithToken(token string) Option {
	if !isToken(token) {
		return func(s *settings) { s.loginProblem = "WithToken needs " + tokenRule }
	}
	return withHeader("Bearer " + token)
}

// WithTokenCallback authenticates with the tokens that a callback returns. The client renews a
// token in the background after 80% of its lifetime, and requests another one if a broker rejects
// it. If that token is rejected too, the call fails with UNAUTHENTICATED.
func WithTokenCallback(callback TokenCallback) Option {
	return func(s *settings) {
		if callback == nil {
			s.loginProblem = "WithTokenCallback needs a function"
		}
		s.logins = append(s.logins, &login{source: &tokenSource{callback: callback}})
	}
}

// WithPlaintextCredentials allows credentials on plaintext connections to addresses other than
// loopback. Anyone on the network path can then read them.
func WithPlaintextCredentials() Option { return func(s *settings) { s.plaintextCredentials = true } }

func withHeader(header string) Option {
	return func(s *settings) { s.logins = append(s.logins, &login{current: newGrant(header)}) }
}

func isToken(text string) bool {
	return text != "" && len(text) <= tokenBytesMax && !strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' })
}

// checkPrivate returns an error if the client has credentials that must not be sent to the address.
func (s *settings) checkPrivate(address string) *Error {
	host, _, _ := net.SplitHostPort(address)
	if len(s.logins) == 0 || s.plaintextCredentials || s.credentials.Info().SecurityProtocol == "tls" ||
		strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback() {
		return nil
	}
	return newError("INVALID_CONFIG", "credentials are not sent to %s without TLS: use WithTLS or WithPlaintextCredentials", address).withLoginBackoff()
}

// grant is one value of the authorization header.
type grant struct {
	// A function, so that no verb of fmt can print the secret.
	header func() string
	expiry time.Time
	// True if it replaces a rejected token and no broker has accepted it yet.
	unproven atomic.Bool
	rejected atomic.Bool
}

func newGrant(header string) *grant { return &grant{header: func() string { return header }} }

// login adds the credentials of one client to its calls.
type login struct {
	// Nil if the credentials never change.
	source *tokenSource

	mu      sync.Mutex
	current *grant
	// When to run the callback again. Zero with a current grant: only after a rejection.
	refreshAt time.Time
	// Starts the refresh if the client makes no call, as when it has only open streams.
	timer *time.Timer
	// Nil unless the callback is running.
	refreshed chan struct{}
	failure   *Error
}

// get returns the grant for a call. It waits for the callback only if there is no valid token.
func (l *login) get(ctx context.Context, c *connections) (*grant, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.refreshIfDue(c)
	if refreshed := l.refreshed; refreshed != nil && !l.valid() {
		l.mu.Unlock()
		err := awaitClosed(ctx, refreshed)
		l.mu.Lock()
		if err != nil {
			return nil, newError("TIMED_OUT", "the token callback did not return in time")
		}
	}
	if l.failure != nil && !l.valid() {
		return nil, l.failure
	}
	return l.current, nil
}

func (l *login) valid() bool {
	g := l.current
	return g != nil && !g.rejected.Load() && (g.expiry.IsZero() || time.Now().Before(g.expiry))
}

// refreshIfDue needs the lock.
func (l *login) refreshIfDue(c *connections) {
	due := l.current == nil && l.failure == nil || !l.refreshAt.IsZero() && !time.Now().Before(l.refreshAt)
	if due && l.refreshed == nil {
		l.refreshed = make(chan struct{})
		go l.refresh(c)
	}
}

func (l *login) refresh(c *connections) {
	ctx, cancel := context.WithTimeout(c.life, c.requestTimeout)
	defer cancel()
	next, failure := l.source.obtain(ctx)
	if failure != nil && c.life.Err() == nil {
		c.warnings.log("cannot get a token", failure)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	close(l.refreshed)
	l.refreshed, l.failure, l.refreshAt = nil, failure, time.Time{}
	switch {
	case failure == nil:
		next.unproven.Store(l.current != nil && l.current.rejected.Load())
		l.current = next
		if !next.expiry.IsZero() {
			l.refreshAt = time.Now().Add(max(time.Until(next.expiry)/5*4, loginBackoff))
		}
	case l.valid(): // the attempts become more frequent as the expiry approaches
		l.refreshAt = time.Now().Add(max(time.Until(l.current.expiry)/10, loginBackoff))
	default:
		l.refreshAt = time.Now().Add(loginBackoff)
	}
	l.stopTimer()
	if l.valid() && l.refreshAt.Before(l.current.expiry) && c.life.Err() == nil {
		l.timer = time.AfterFunc(time.Until(l.refreshAt), func() {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.refreshIfDue(c)
		})
	}
}

// stopTimer needs the lock.
func (l *login) stopTimer() {
	if l.timer != nil {
		l.timer.Stop()
	}
}

func (l *login) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stopTimer()
}

// settle notes how a broker responded to a grant. A rejection is retriable if a new token may help.
func (l *login) settle(g *grant, address string, err error) error {
	if err == nil {
		g.unproven.Store(false)
		return nil
	}
	e := callError(address, err)
	if e.Reason != "UNAUTHENTICATED" || l.source == nil {
		return err
	}
	if !g.unproven.Load() {
		e.Retriable, e.retryAfter = true, 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if !g.rejected.Swap(true) && g == l.current {
		l.refreshAt = time.Now().Add(e.retryAfter)
	}
	return e
}

func (l *login) interceptors(c *connections, address string) []grpc.DialOption {
	unary := func(ctx context.Context, method string, request, response any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
		g, err := l.get(ctx, c)
		if err != nil {
			return err
		}
		ctx = metadata.AppendToOutgoingContext(ctx, "authorization", g.header())
		return l.settle(g, address, invoke(ctx, method, request, response, conn, options...))
	}
	streaming := func(ctx context.Context, kind *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, options ...grpc.CallOption) (grpc.ClientStream, error) {
		g, err := l.get(ctx, c)
		if err != nil {
			return nil, err
		}
		call, err := open(metadata.AppendToOutgoingContext(ctx, "authorization", g.header()), kind, conn, method, options...)
		if err != nil {
			return nil, err
		}
		return settlingStream{call, func(err error) error { return l.settle(g, address, err) }}, nil
	}
	return []grpc.DialOption{grpc.WithUnaryInterceptor(unary), grpc.WithStreamInterceptor(streaming)}
}

type settlingStream struct {
	grpc.ClientStream
	settle func(error) error
}

func (s settlingStream) RecvMsg(message any) error { return s.settle(s.ClientStream.RecvMsg(message)) }
