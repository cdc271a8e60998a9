package millstream

import (
	"cmp"
	"context"
	"slices"
	"time"

	pb "millstream.dev/sdk/go/millstream/v1"
)

// Special offsets for [Client.Seek]. They are resolved in the background.
const (
	OffsetLatest   = -1
	OffsetEarliest = -2
)

// Seek sets the position of a partition in [Client.Assignment].
//
// All records before the new position count as processed. The next commit stores the position even
// if it is below the group's committed offset, so a replay continues after a restart.
func (c *Client) Seek(partition TopicPartition, offset int64) error {
	switch {
	case offset == OffsetLatest:
		return c.consumer.seek(partition, position{}, queryFor(Latest))
	case offset == OffsetEarliest:
		return c.consumer.seek(partition, position{}, queryFor(Earliest))
	case offset < 0:
		return newError("INVALID_REQUEST", "Seek needs a non-negative offset, OffsetEarliest or OffsetLatest, not %d", offset)
	}
	return c.consumer.seek(partition, position{true, offset, -1}, nil)
}

// SeekTime sets the position to the first record at or after t, or to the latest offset if there is
// no such record. Otherwise it is like [Client.Seek].
func (c *Client) SeekTime(partition TopicPartition, t time.Time) error {
	return c.consumer.seek(partition, position{}, &pb.Position{Kind: &pb.Position_TimestampMs{TimestampMs: t.UnixMilli()}})
}

func queryFor(start Start) *pb.Position {
	if start == Earliest {
		return &pb.Position{Kind: &pb.Position_Earliest{Earliest: true}}
	}
	return &pb.Position{Kind: &pb.Position_Latest{Latest: true}}
}

func (c *consumer) seek(partition TopicPartition, to position, query *pb.Position) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.cursors[partition]
	if p == nil || p.stage > revoking {
		return newError("INVALID_REQUEST", "%v is not assigned to this client", partition)
	}
	p.seeks++
	p.seeking, p.awaitsCommit = true, false
	c.move(p, to, query)
	return nil
}

// awaitSeeks waits until the targets of all seeks are known, so that a commit can include them.
func (c *consumer) awaitSeeks(ctx context.Context, cursors []*cursor) error {
	limited, cancel := context.WithTimeout(ctx, c.cluster.requestTimeout)
	defer cancel()
	pending := func(p *cursor) bool { return p.seeking && p.failure == nil && p.stage <= revoking }
	for slices.ContainsFunc(cursors, pending) {
		if c.news.wait(limited, &c.mu) != nil {
			return cmp.Or(ctx.Err(), error(timeoutError("no broker returned the offset of a seek in time", nil, nil)))
		}
	}
	return nil
}

func (c *consumer) move(p *cursor, to position, query *pb.Position) {
	c.detach(p)
	p.position, p.query, p.failure, p.retry = to, query, nil, retry{}
	if to.known {
		c.visits[p.TopicPartition] = visit{topicID: p.topicID, restores: c.restores}
	}
	// Records that are to be read again are not done. Only a seek skips those that are in progress.
	if p.seeking || !to.known || to.offset < p.processed.offset {
		p.processed, p.requested = to, position{}
		p.restarts++
	}
	if p.seeking && to.known {
		p.seeking = false
		c.news.broadcast()
	}
}

func (c *consumer) startAt(p *cursor, start Start) {
	if start == Nowhere {
		c.stop(p, newError("NO_COMMITTED_OFFSET", "there is no committed offset to start at"))
	} else {
		c.move(p, position{}, queryFor(start))
	}
}
