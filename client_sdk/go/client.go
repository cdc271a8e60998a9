// Package millstream sends records to a Millstream cluster and reads them.
//
// One [Client] does both. It always can [Client.Send]; with [WithTopics] it also can [Client.Poll],
// and with [WithGroup] it shares those topics with other clients and remembers how far it got.
//
// Failures are of type [*Error], except that a call whose context ends may return the context's
// error as it is. For everything else that a cluster offers, such as creating topics, use the
// generated clients in [millstream.dev/sdk/go/millstream/v1].
package millstream

import (
	"context"
	"errors"
	"sync"
)

// Client is connected to one cluster. Several goroutines may use it at once.
type Client struct {
	cluster  *cluster
	producer *producer
	consumer *consumer
	closing  sync.Once
}

// New connects to a cluster by the addresses (host:port) of some of its brokers. It tries until
// one answers, ctx ends or the request time-out passes. The client outlives ctx: call [Client.Close].
func New(ctx context.Context, addrs []string, options ...Option) (*Client, error) {
	settings := defaults()
	for _, option := range options {
		option(settings)
	}
	if err := settings.check(addrs); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, settings.requestTimeout)
	defer cancel()
	cluster := newCluster(addrs, settings)
	if err := cluster.await(ctx, func(v *view) bool { return v.addresses != nil }); err != nil {
		cluster.close()
		return nil, err
	}
	c := &Client{cluster: cluster, producer: newProducer(cluster)}
	c.consumer = newConsumer(c)
	if err := c.consumer.start(ctx); err != nil {
		cluster.close()
		return nil, err
	}
	return c, nil
}

// Close delivers the records that wait, leaves the group and ends all connections. If ctx ends
// first, the remaining records fail. It reports failed records as [Client.Flush] does, and a failed
// automatic commit. Further calls do nothing.
//
// The records of the last Poll are not committed, because a deferred Close also runs when
// processing them failed. Call [Client.Commit] before if they are done.
func (c *Client) Close(ctx context.Context) (err error) {
	c.closing.Do(func() {
		// Hooks may still send, and what was sent should be stored before its cause is committed.
		c.consumer.stopPolling(ctx)
		err = errors.Join(c.producer.close(ctx), c.consumer.leave(ctx))
		c.cluster.close()
	})
	return err
}
