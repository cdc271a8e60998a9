package millstream

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	pb "millstream.dev/sdk/go/millstream/v1"
)

func (c *cluster) watchTopic(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !slices.Contains(c.watched, name) {
		c.watched = append(c.watched, name)
		c.restartWatch()
	}
}

func (c *cluster) keepWatching() {
	var attempts retry
	for failures := 0; c.life.Err() == nil; {
		ctx, cancel := context.WithCancel(c.life)
		c.mu.Lock()
		c.restartWatch = cancel
		request := &pb.WatchClusterRequest{Topics: c.watched, AcceptOutOfTouch: failures >= len(c.brokers()), History: c.view.Load().history}
		c.mu.Unlock()
		address, before := c.anyBroker(), c.view.Load()
		err := callError(address, c.watch(ctx, address, request))
		if c.view.Load() != before {
			failures, attempts = 0, retry{}
		}
		if ctx.Err() == nil {
			c.watchError.Store(err)
			// A broker's limit of watches must not stop commits.
			c.markStale(err.Reason != "THROTTLED")
			c.avoid(address)
			if failures++; failures >= len(c.brokers()) {
				c.bootstrapAside.Store(false)
				c.warnings.log("no broker is reachable, retrying", err)
			}
			attempts.failed(err)
			attempts.sleep(ctx)
		}
		cancel()
	}
}

func (c *cluster) markStale(stale bool) {
	if old := c.view.Load(); old.stale != stale {
		next := *old
		next.stale, next.outdated = stale, make(chan struct{})
		c.view.Store(&next)
		close(old.outdated)
	}
}

// watch follows the metadata of one broker until that fails.
func (c *cluster) watch(ctx context.Context, address string, request *pb.WatchClusterRequest) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	// Half of the time, so that New gets to ask another broker.
	silence := time.AfterFunc(c.requestTimeout/2, func() { cancel(errors.New("the broker did not respond")) })
	defer silence.Stop()
	conn, err := c.connect(address)
	if err != nil {
		return err
	}
	call, err := pb.NewMetadataServiceClient(conn).WatchCluster(ctx, request)
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	for {
		change, err := call.Recv()
		if err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
		silence.Stop()
		old := c.view.Load()
		next := old.with(change)
		if next.restores > old.restores {
			c.logger.Warn("millstream: " + restored + "; the client drops its metadata and positions")
		} else if next.version < old.version {
			// Going back would make new topics look deleted (invariant 3).
			return errors.New("the broker's metadata is older than the client's; if the cluster was restored from a backup, create a new client")
		}
		c.watchError.Store(nil)
		c.view.Store(next)
		close(old.outdated)
	}
}
