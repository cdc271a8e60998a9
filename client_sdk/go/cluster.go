package millstream

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	pb "millstream.dev/sdk/go/millstream/v1"
)

// cluster keeps the metadata up to date, and makes the calls that any broker can serve.
type cluster struct {
	*connections
	bootstrap  []string
	view       atomic.Pointer[view]
	watchError atomic.Pointer[Error]
	// The addresses that have an open watch for fenced brokers.
	fenceWatches sync.Map
	// True from when a broker is fenced until all other brokers have failed too.
	bootstrapAside atomic.Bool

	mu           sync.Mutex
	preferred    string
	watched      []string
	restartWatch context.CancelFunc
}

func newCluster(addrs []string, s *settings) *cluster {
	c := &cluster{
		connections: newConnections(s),
		bootstrap:   slices.Clone(addrs),
		preferred:   addrs[rand.N(len(addrs))],
		watched:     slices.Clone(s.topics),
	}
	c.view.Store(&view{outdated: make(chan struct{})})
	c.goroutines.Go(c.keepWatching)
	for range fenceWatchCount {
		c.goroutines.Go(c.keepFenceWatchOpen)
	}
	return c
}

func (c *cluster) brokers() []string {
	all := slices.Collect(maps.Values(c.view.Load().addresses))
	if len(all) == 0 || !c.bootstrapAside.Load() {
		all = append(all, c.bootstrap...)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func (c *cluster) anyBroker() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.preferred
}

// avoid makes anyBroker go on to the next one.
func (c *cluster) avoid(address string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.preferred == address {
		all := c.brokers()
		c.preferred = all[(slices.Index(all, address)+1)%len(all)]
	}
}

// call makes one attempt.
func (c *cluster) call(ctx context.Context, method string, request, response proto.Message) *Error {
	ctx, cancel := context.WithTimeout(ctx, c.requestTimeout)
	defer cancel()
	address := c.anyBroker()
	conn, err := c.connect(address)
	if err == nil {
		err = conn.Invoke(ctx, method, request, response)
	}
	if err == nil {
		return nil
	}
	if c.life.Err() != nil {
		return closedError()
	}
	c.avoid(address)
	return c.callFailed(address, err)
}

// findTopic brings a topic into the view. With create, it creates the topic where the cluster allows that.
func (c *cluster) findTopic(ctx context.Context, name string, create bool) *Error {
	if err := checkTopic(name); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, c.deliveryTimeout)
	defer cancel()
	request := &pb.DescribeTopicsRequest{Names: []string{name}}
	var attempts retry
	for {
		err := c.call(ctx, pb.MetadataService_DescribeTopics_FullMethodName, request, new(pb.DescribeTopicsResponse))
		switch {
		case err == nil:
			c.watchTopic(name)
			return c.await(ctx, func(v *view) bool { return v.topics[name] != nil })
		case err.Reason == "UNKNOWN_TOPIC" && request.Consistency == nil:
			// The broker may lag. Only now ask the quorum: existing topics should work without it.
			request.CreateMissing = create
			request.Consistency = &pb.ReadConsistency{Demand: &pb.ReadConsistency_Linearizable{Linearizable: true}}
			continue
		case err.Reason == "UNKNOWN_TOPIC" || !err.transient():
			return err
		}
		attempts.failed(err)
		if !attempts.sleep(ctx) {
			return timeoutError(fmt.Sprintf("the topic %q was not found in time", name), err, ctx.Err())
		}
		c.warnings.log("cannot look up a topic, retrying", err, "topic", name)
	}
}

func (c *cluster) await(ctx context.Context, satisfied func(*view) bool) *Error {
	for v := c.view.Load(); !satisfied(v); v = c.view.Load() {
		select {
		case <-v.outdated:
		case <-c.life.Done():
			return closedError()
		case <-ctx.Done():
			return timeoutError("no broker responded in time", c.watchError.Load(), ctx.Err())
		}
	}
	return nil
}

// drive runs step with mu held whenever the bell rings, the metadata changes or its alarm is due.
func (c *cluster) drive(mu *sync.Mutex, wake bell, step func(*view, *alarm)) {
	c.goroutines.Go(func() {
		for c.life.Err() == nil {
			mu.Lock()
			v, clock := c.view.Load(), alarm{now: time.Now()}
			step(v, &clock)
			mu.Unlock()
			var due <-chan time.Time
			if !clock.next.IsZero() {
				due = time.After(time.Until(clock.next))
			}
			select {
			case <-wake:
			case <-v.outdated:
			case <-due:
			case <-c.life.Done():
			}
		}
	})
}
