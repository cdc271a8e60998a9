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

// Close delivers the buffered records, commits the processed records if automatic commits are on,
// leaves the group and closes all connections. Further calls do nothing.
//
// Close reports failed records as [Client.Flush] does, and also reports a failed commit. It logs its
// error too, because a deferred call discards the result.
//
// If ctx ends during the call, the remaining records fail. If ctx is already done, as after a signal,
// Close ignores it and waits up to the request timeout.
//
// The records of the last Poll are not committed, because a deferred Close also runs when
// processing them has failed. Call [Client.Commit] first if they were processed.
func (c *Client) Close(ctx context.Context) (err error) {
	if err := c.consumer.rejectHook(ctx, "Close"); err != nil {
		return err
	}
	if ctx.Err() != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), c.cluster.requestTimeout)
		defer cancel()
	}
	c.closing.Do(func() {
		// Deferred, so that a hook that panics loses no buffered records.
		defer func() {
			// Hooks may still send, and what was sent should be stored before its cause is committed.
			err = errors.Join(c.producer.close(ctx), c.consumer.leave(ctx))
			c.cluster.close()
			if err != nil {
				c.cluster.logger.Error("millstream: Close failed", "error", err)
			}
		}()
		c.consumer.stopPolling(ctx)
	})
	return err
}
