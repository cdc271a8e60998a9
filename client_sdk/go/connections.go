package millstream

import (
	"cmp"
	"context"
	"net"
	"net/url"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/keepalive"
)

const (
	messageBytesMax = 32 << 20
	// Credit bounds what brokers send, so the windows of HTTP/2 only have to stay out of the way.
	windowBytes       = 16 << 20
	socketBufferBytes = 256 << 10
)

// connections owns the connections and the goroutines of a client.
type connections struct {
	*settings
	warnings   warnings
	life       context.Context
	end        context.CancelFunc
	goroutines sync.WaitGroup

	mu        sync.Mutex
	byAddress map[string]*connection
	// They outlive their connections.
	dialers map[string]*dialer
}

type connection struct {
	*grpc.ClientConn
	created time.Time
}

func newConnections(s *settings) *connections {
	c := &connections{
		settings:  s,
		warnings:  warnings{logger: s.logger, logged: map[[2]string]time.Time{}},
		byAddress: map[string]*connection{},
		dialers:   map[string]*dialer{},
	}
	c.life, c.end = context.WithCancel(context.Background())
	return c
}

func (c *connections) connect(address string) (*grpc.ClientConn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.life.Err(); err != nil {
		return nil, err
	}
	if conn := c.byAddress[address]; conn != nil {
		return conn.ClientConn, nil
	}
	if err := c.checkPrivate(address); err != nil {
		return nil, err
	}
	var options []grpc.DialOption
	if len(c.logins) > 0 {
		options = c.logins[0].interceptors(c, address)
	}
	d := cmp.Or(c.dialers[address], new(dialer))
	c.dialers[address] = d
	// With passthrough every dial resolves the name, so a broker that moved is found at once.
	target := url.URL{Scheme: "passthrough", Path: "/" + address} // escapes the zone of an IPv6 address
	conn, err := grpc.NewClient(target.String(), append(options,
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return d.dial(ctx, c.resolver, address) }),
		grpc.WithTransportCredentials(c.credentials),
		grpc.WithNoProxy(),
		grpc.WithDisableRetry(),
		grpc.WithIdleTimeout(time.Minute),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: pauseMin, Multiplier: 2, Jitter: 0.2, MaxDelay: pauseMax},
			MinConnectTimeout: 5 * time.Second,
		}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 30 * time.Second}),
		grpc.WithStaticStreamWindowSize(windowBytes),
		grpc.WithStaticConnWindowSize(windowBytes),
		grpc.WithReadBufferSize(socketBufferBytes),
		grpc.WithWriteBufferSize(socketBufferBytes),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(messageBytesMax), grpc.ForceCodecV2(wireCodec{})),
	)...)
	if err == nil {
		c.byAddress[address] = &connection{conn, time.Now()}
	}
	return conn, err
}

func (c *connections) disconnectExcept(kept []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for address := range c.byAddress {
		if !slices.Contains(kept, address) {
			c.disconnect(address)
		}
	}
}

// disconnect needs the lock.
func (c *connections) disconnect(address string) {
	conn := c.byAddress[address]
	delete(c.byAddress, address)
	c.goroutines.Go(func() { conn.Close() }) // it may wait for a peer that does not read
}

func (c *connections) close() {
	c.end()
	for _, l := range c.logins {
		l.close()
	}
	c.disconnectExcept(nil)
	c.goroutines.Wait()
	c.warnings.close()
}
