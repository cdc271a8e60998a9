package millstream

import (
	"context"
	"slices"
	"sync/atomic"
	"time"
)

// stage is how far a partition has come on its way through a consumer.
type stage int

const (
	assigned stage = iota // OnAssigned has yet to run
	reading
	revoking  // OnRevoke has yet to end
	releasing // its last commit is under way
	gone
)

// Assignment returns the partitions that are currently assigned to the client, sorted.
func (c *Client) Assignment() []TopicPartition {
	c.consumer.mu.Lock()
	defer c.consumer.mu.Unlock()
	return namesOf(c.consumer.between(assigned, revoking))
}

func (c *consumer) between(first, last stage) (found []*cursor) {
	for _, p := range c.cursors {
		if first <= p.stage && p.stage <= last {
			found = append(found, p)
		}
	}
	return found
}

func namesOf(cursors []*cursor) (names []TopicPartition) {
	for _, p := range cursors {
		names = append(names, p.TopicPartition)
	}
	slices.SortFunc(names, TopicPartition.compare)
	return names
}

// followTopics gives a consumer without a group all partitions of its topics.
func (c *consumer) followTopics(v *view) {
	all := map[partitionID]bool{}
	for _, name := range c.cluster.topics {
		topic := v.topics[name]
		if topic == nil && v.denied[name] == nil && (c.seen == nil || c.seen.topics[name] != nil) {
			c.cluster.logger.Info("millstream: waiting for a topic that does not exist", "topic", name)
		}
		for n := range topic.GetPartitions() {
			all[partitionID{TopicPartition{name, n}, string(topic.TopicId)}] = true
		}
	}
	if c.member == nil {
		c.target = all
		c.reconcile()
	}
	c.seen = v
}

// reconcile moves toward the target. A partition that is being given up comes back only after that.
func (c *consumer) reconcile() {
	for _, p := range c.between(assigned, reading) {
		switch {
		case c.target[p.partitionID]:
		case p.stage == assigned:
			c.drop(p) // the program has had nothing of it
		default:
			p.stage = revoking
			c.detach(p)
		}
	}
	for id := range c.target {
		if c.cursors[id.TopicPartition] != nil {
			continue
		}
		p := &cursor{partitionID: id}
		c.cursors[id.TopicPartition] = p
		switch last := c.visits[id.TopicPartition]; {
		case c.member != nil:
		case c.seen == nil:
			c.startAt(p, c.cluster.startRule())
		case last.dropped.known && last.topicID == id.topicID && last.restores == c.restores:
			c.move(p, last.dropped, nil) // the topic was not deleted, only forbidden
		default:
			c.startAt(p, Earliest) // it is newer than the client
		}
	}
	if c.member != nil {
		c.member.heartbeatAt = time.Time{}
	}
	c.news.broadcast()
	c.wake.ring()
}

func (c *consumer) drop(cursors ...*cursor) {
	for _, p := range cursors {
		if p.stage != gone {
			p.stage = gone
			c.detach(p)
			delete(c.cursors, p.TopicPartition)
			if last := c.visits[p.TopicPartition]; last.topicID == p.topicID {
				last.dropped = p.position
				c.visits[p.TopicPartition] = last
			}
		}
	}
}

// announce tells the program of one change of its partitions, and reports whether there was any.
func (c *consumer) announce(ctx context.Context) bool {
	// A short Poll must not cut off a commit in a hook.
	ctx = context.WithoutCancel(ctx)
	if lost := c.lost; lost != nil {
		c.lost = nil
		c.run(ctx, c.cluster.onLost, lost)
	} else if leaving := c.between(revoking, revoking); leaving != nil {
		c.run(ctx, c.cluster.onRevoke, namesOf(leaving))
		c.release(ctx, leaving)
	} else if added := c.between(assigned, assigned); added != nil {
		for _, p := range added {
			p.stage = reading
		}
		c.run(ctx, c.cluster.onAssigned, namesOf(added))
	} else {
		return false
	}
	return true
}

// hookOf is the key that marks the context of a consumer's hooks.
type hookOf struct{ consumer *consumer }

func (c *consumer) run(ctx context.Context, hook Hook, partitions []TopicPartition) {
	if hook == nil || len(partitions) == 0 {
		return
	}
	var running atomic.Bool // the program may keep the context
	running.Store(true)
	c.inHook = true
	c.mu.Unlock()
	defer func() {
		running.Store(false)
		c.mu.Lock()
		c.inHook = false
	}()
	hook(context.WithValue(ctx, hookOf{c}, &running), c.client, partitions)
}

// rejectHook returns an error for a call from a hook, which would wait for that hook to return.
func (c *consumer) rejectHook(ctx context.Context, method string) error {
	if running, ok := ctx.Value(hookOf{c}).(*atomic.Bool); ok && running.Load() {
		return newError("INVALID_REQUEST", "a hook cannot call %s: cancel the context of Poll instead", method)
	}
	return nil
}

func (c *consumer) release(ctx context.Context, cursors []*cursor) {
	if c.member == nil {
		c.drop(cursors...)
		c.reconcile()
		return
	}
	c.member.commitLast(ctx, cursors).releases = cursors
	for _, p := range cursors {
		p.stage = max(p.stage, releasing) // it may have been lost during the hook
	}
}
