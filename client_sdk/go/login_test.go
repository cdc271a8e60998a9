package millstream

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func configured(options ...Option) *settings {
	s := defaults()
	for _, option := range append(options, WithLogger(slog.New(slog.DiscardHandler))) {
		option(s)
	}
	return s
}

func TestTokensAreSharedAndRefreshed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls int
		var outage error
		c := newConnections(configured(WithTokenCallback(func(context.Context) (string, time.Time, error) {
			time.Sleep(time.Second)
			calls++
			return fmt.Sprint(calls), time.Now().Add(100 * time.Second), outage
		})))
		defer c.close()
		l := c.logins[0]
		get := func() *grant { return must(l.get(t.Context(), c)) }
		var callers sync.WaitGroup
		for range 10 {
			callers.Go(func() { get() })
		}
		callers.Wait()
		time.Sleep(80*time.Second + time.Millisecond)
		equal(t, get().header(), "Bearer 1")
		time.Sleep(2 * time.Second)
		equal(t, get().header(), "Bearer 2")

		rejection := status.Error(codes.Unauthenticated, "expired")
		equal(t, failsWith(t, l.settle(get(), "", rejection), "UNAUTHENTICATED").Retriable, true)
		equal(t, failsWith(t, l.settle(get(), "", rejection), "UNAUTHENTICATED").Retriable, false)
		equal(t, get().header(), "Bearer 3")

		outage = errors.New("outage")
		time.Sleep(loginBackoff)
		equal(t, errors.Is(errorOf(l.get(t.Context(), c)), outage), true)
	})
}

func TestCredentialsNeedTLSOrLoopback(t *testing.T) {
	s := configured(WithToken("secret"))
	for _, address := range []string{"localhost:1", "127.0.0.2:1", "[::1]:1"} {
		equal(t, s.checkPrivate(address), nil)
	}
	failsWith(t, s.checkPrivate("127.0.0.1.invalid:1"), "INVALID_CONFIG")
	equal(t, configured(WithToken("secret"), WithPlaintextCredentials()).checkPrivate("broker.invalid:1"), nil)
	equal(t, configured(WithToken("secret"), WithTLS(nil)).checkPrivate("broker.invalid:1"), nil)
}

// CVE-2019-12399: Kafka Connect revealed secrets in its responses.
func TestSecretsAreNotPrinted(t *testing.T) {
	b := startBroker(t)
	c := b.client(t, WithToken("secret"))
	shown := fmt.Sprintf("%+v %#v %+v", c, c, c.cluster.logins[0].current)
	for _, options := range [][]Option{{WithToken("secret\n")}, {WithPassword("a:b", "secret")}, {WithToken("secret"), WithToken("secret")}} {
		shown += failsWith(t, errorOf(New(t.Context(), []string{b.address.String()}, options...)), "INVALID_CONFIG").Error()
	}
	equal(t, strings.Contains(shown, "secret"), false)
}

// CVE-2019-12399: Kafka Connect revealed secrets in its responses.
func TestMisplacedSecretsAreNotQuoted(t *testing.T) {
	address := defaults().check([]string{"user:secret@localhost:1"})
	key := errorOf(LoadTLS("", "client.pem", "-----BEGIN secret"))
	for _, err := range []error{address.orNil(), key} {
		equal(t, strings.Contains(failsWith(t, err, "INVALID_CONFIG").Error(), "secret"), false)
	}
	failsWith(t, configured(WithToken(strings.Repeat("t", tokenBytesMax+1))).check([]string{"localhost:1"}), "INVALID_CONFIG")
}

func TestIdleClientRenewsItsTokenThroughAnOutageUntilItIsClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int32
		c := newConnections(configured(WithTokenCallback(func(context.Context) (string, time.Time, error) {
			n := calls.Add(1)
			if n == 2 || n == 3 {
				return "", time.Time{}, errors.New("outage")
			}
			return fmt.Sprint(n), time.Now().Add(100 * time.Second), nil
		})))
		must(c.logins[0].get(t.Context(), c))
		time.Sleep(99 * time.Second)
		equal(t, calls.Load(), 4)
		equal(t, must(c.logins[0].get(t.Context(), c)).header(), "Bearer 4")
		c.close()
		time.Sleep(time.Hour)
		equal(t, calls.Load(), 4)
	})
}

// CVE-2019-12399: Kafka Connect revealed secrets in its responses.
func TestFaultyCallbackIsReportedWithoutSecretsAndCalledAgain(t *testing.T) {
	for name, fault := range map[string]func() error{
		"error":  func() error { return errors.New("secret") },
		"panic":  func() error { panic("secret") },
		"exit":   func() error { runtime.Goexit(); return nil },
		"blocks": func() error { time.Sleep(time.Hour); return nil },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var calls atomic.Int32
				var logged bytes.Buffer
				s := configured(WithTokenCallback(func(context.Context) (string, time.Time, error) {
					if calls.Add(1) == 1 {
						return "first", time.Time{}, fault()
					}
					return "second", time.Time{}, nil
				}))
				s.logger = slog.New(slog.NewTextHandler(&logged, nil))
				c := newConnections(s)
				for range 10 {
					err := failsWith(t, errorOf(c.logins[0].get(t.Context(), c)), "UNAUTHENTICATED")
					synctest.Wait()
					equal(t, strings.Contains(fmt.Sprintf("%+v %s", err, &logged), "secret"), false)
				}
				equal(t, strings.Count(logged.String(), "callback failed"), 1)
				time.Sleep(loginBackoff)
				equal(t, must(c.logins[0].get(t.Context(), c)).header(), "Bearer second")
				time.Sleep(time.Hour)
				equal(t, must(c.logins[0].get(t.Context(), c)).header(), "Bearer second")
			})
		})
	}
}

func TestBlockedCallbacksDoNotAccumulate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int32
		release := make(chan struct{})
		defer close(release)
		c := newConnections(configured(WithTokenCallback(func(context.Context) (string, time.Time, error) {
			calls.Add(1)
			<-release
			return "token", time.Time{}, nil
		})))
		for range 2 * blockedCallbacksMax {
			failsWith(t, errorOf(c.logins[0].get(t.Context(), c)), "UNAUTHENTICATED")
			time.Sleep(loginBackoff)
		}
		equal(t, calls.Load(), blockedCallbacksMax)
	})
}
