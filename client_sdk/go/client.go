// Package millstream produces records to a Millstream cluster and consumes them.
//
// One [Client] does both. [Client.Send] is always available, and [WithTopics] enables
// [Client.Poll]. With [WithGroup], the client shares the partitions of those topics with other
// members of a consumer group, and commits its offsets.
//
// Errors are of type [*Error], except that a call may return the context's error when its context
// is done. For all other operations, such as creating topics, use the generated clients in
// [millstream.dev/sdk/go/millstream/v1].
package millstream

import (
	"cmp"
	"context"
	"errors"
	"sync"
)

// Client is a connection to one cluster. It is safe for concurrent use.
type Client struct {
	cluster  *cluster
	producer *producer
	consumer *consumer
	closing  sync.Once
}

// New connects to a cluster, given the addresses (host:port) of one or more brokers. It retries
// until a broker responds, ctx is done or the request timeout expires. It fails at once if the
// credentials are rejected. The client outlives ctx, so call [Client.Close] to release it.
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
	err := cluster.await(ctx, func(v *view) bool { return v.addresses != nil || v.loginError != nil })
	if err = cmp.Or(err, cluster.view.Load().loginError); err != nil {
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

// Close delivers the buffered records, leaves the group and closes all connections. If ctx is done
// first, the remaining records fail. Close reports failed records as [Client.Flush] does, and also
// reports a failed automatic commit. Further calls do nothing.
//
// The records of the last Poll are not committed, because a deferred Close also runs when
// processing them has failed. Call [Client.Commit] first if they were processed.
func (c *Client) Close(ctx context.Context) (err error) {
	c.closing.Do(func() {
		// Hooks may still send, and what was sent should be stored before its cause is committed.
		c.consumer.stopPolling(ctx)
		err = errors.Join(c.producer.close(ctx), c.consumer.leave(ctx))
		c.cluster.close()
	})
	return err
}
