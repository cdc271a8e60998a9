package millstream

import (
	"cmp"
	"context"
	"errors"
	"maps"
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
		err := c.callFailed(address, c.watch(ctx, address, request))
		responded := c.view.Load() != before
		if responded {
			failures, attempts = 0, retry{}
		}
		if ctx.Err() == nil {
			c.watchError.Store(err)
			c.markStale(err)
			c.avoid(address)
			// A bootstrap name may stand for several brokers, of which another one works.
			if !responded && err.Reason != "THROTTLED" && !err.isDenial() && !slices.Contains(slices.Collect(maps.Values(before.addresses)), address) {
				c.reconnect(address)
			}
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

func (c *cluster) markStale(err *Error) {
	// A broker's limit of watches must not stop commits.
	stale := err.Reason != "THROTTLED"
	if !err.blocksLogin() {
		err = nil
	}
	if old := c.view.Load(); old.stale != stale || old.loginError != err {
		next := *old
		next.stale, next.loginError, next.outdated = stale, err, make(chan struct{})
		c.view.Store(&next)
		close(old.outdated)
	}
}

// findDenials asks why topics are missing, because a watch omits the topics that the client may not
// describe. A change of permissions restarts the watch.
func (c *cluster) findDenials(ctx context.Context, v *view, topics []string) *Error {
	v.denied = map[string]*Error{}
	for _, name := range topics {
		if v.topics[name] != nil {
			continue
		}
		request := &pb.DescribeTopicsRequest{Names: []string{name}}
		switch err := c.call(ctx, pb.MetadataService_DescribeTopics_FullMethodName, request, new(pb.DescribeTopicsResponse)); {
		case err == nil:
		case err.Reason == "PERMISSION_DENIED":
			v.denied[name] = err
		case err.Reason == "UNAUTHENTICATED":
			return err
		}
	}
	return nil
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
	if own, ok := err.(*Error); ok {
		return own // the token callback is the cause, not the broker
	} else if err != nil {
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
		if change.Complete {
			if err := c.findDenials(ctx, next, request.Topics); err != nil {
				return err
			}
		}
		c.watchError.Store(nil)
		c.view.Store(next)
		close(old.outdated)
	}
}
