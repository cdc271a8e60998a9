package millstream

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"millstream.dev/sdk/go/internal/batch"
)

// Poll waits for records and returns them, in order within each partition. It returns either
// records or an error. When ctx is done, it returns the context's error, and no records are lost.
//
// Calling Poll marks the records of earlier calls as processed and lets rebalances proceed, so call
// it from one goroutine only. A call whose ctx is already done marks nothing. If other goroutines
// process the records, use [Client.CommitRecords].
//
// Records remain valid, but share memory with the other records of their batch. Copy any data that
// you keep for a long time.
//
// Temporary errors are retried and logged. If a partition cannot be read any further, Poll fails
// with [Error.Partition] set until [Client.Seek] changes the position.
//
// While a permission is missing or the login fails, one Poll every few seconds returns
// PERMISSION_DENIED or UNAUTHENTICATED. Keep polling: the other calls return the records of the
// permitted topics, and the client resumes when the permission or a valid token is back.
func (c *Client) Poll(ctx context.Context) ([]Record, error) { return c.consumer.poll(ctx) }

func (c *consumer) poll(ctx context.Context) ([]Record, error) {
	if err := cmp.Or(c.rejectHook(ctx, "Poll"), ctx.Err()); err != nil {
		return nil, err
	}
	if !c.takeTurn(ctx) {
		return nil, ctx.Err()
	}
	defer func() { <-c.turn }()
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.failure == nil {
		if c.member != nil {
			c.member.notePoll()
		}
		var failure *Error
		for _, p := range c.cursors {
			p.processed = p.position
			if p.stage == reading {
				failure = cmp.Or(failure, p.failure)
			}
		}
		if c.announce(ctx) {
			continue
		}
		if err := cmp.Or(ctx.Err(), failure.orNil()); err != nil {
			return nil, err
		}
		if denial := c.denials.take(); denial != nil {
			return nil, denial
		}
		if len(c.ready) == 0 {
			c.waiting = true
			_ = c.news.wait(ctx, &c.mu) // the next round looks at ctx
			c.waiting = false
		} else if records := c.collect(); len(records) > 0 {
			return records, nil
		}
	}
	return nil, c.failure
}

func (c *consumer) takeTurn(ctx context.Context) bool {
	select {
	case c.turn <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

// stopPolling ends a Poll that waits, and runs the hooks for the last time.
func (c *consumer) stopPolling(ctx context.Context) {
	c.mu.Lock()
	c.failure = closedError()
	c.news.broadcast()
	c.mu.Unlock()
	if !c.takeTurn(ctx) {
		return
	}
	defer func() { <-c.turn }()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.member != nil {
		c.member.checkSession()
	}
	c.run(ctx, c.cluster.onLost, c.lost)
	c.run(ctx, c.cluster.onRevoke, namesOf(c.between(reading, revoking)))
}

// collect takes records from the pushes. A partition keeps its turn for a whole push, so only one
// decompressed batch is held at a time.
func (c *consumer) collect() (records []Record) {
	limit := c.cluster.pollRecords
	for opened := 0; len(c.ready) > 0 && len(records) < limit && opened < batch.PayloadBytesMax; {
		p := c.ready[0]
		first := p.pushes[0]
		if p.reader == nil && len(first.batches) > 0 {
			if err := c.openBatch(p, first); err != nil {
				c.stop(p, err)
				continue
			}
			opened += p.reader.PayloadBytes
		}
		if p.reader != nil {
			records = p.read(records, limit)
		}
		if p.reader == nil && len(first.batches) == 0 {
			c.finishPush(p)
		}
	}
	return records
}

func (c *consumer) openBatch(p *cursor, from *push) *Error {
	reader, err := batch.Open(from.batches[0], from.head.LogAppendTime)
	if errors.Is(err, batch.ErrTooNew) {
		return newError("UNSUPPORTED", "%v", err)
	} else if err != nil {
		return newError("CORRUPT_BATCH", "%v", err)
	}
	// Even after compaction the batches cover every offset (invariant 20).
	if reader.Base > p.position.offset {
		c.cluster.logger.Warn("millstream: the log has a gap", "partition", p.TopicPartition, "from", p.position.offset, "to", reader.Base)
	}
	p.reader, from.batches = reader, from.batches[1:]
	return nil
}

// read appends records of the open batch until there are limit in all.
func (p *cursor) read(records []Record, limit int) []Record {
	r := p.reader
	from := r.Index(p.position.offset)
	to := from + min(r.Count()-from, limit-len(records))
	records = slices.Grow(records, to-from)
	for i := from; i < to; i++ {
		records = append(records, Record{
			Topic:     p.Topic,
			Key:       r.Key(i),
			Value:     r.Value(i),
			Headers:   r.Headers(i),
			Timestamp: time.UnixMilli(r.Time(i)),
			Partition: p.Partition,
			Offset:    r.Offset(i),
			origin:    origin{p, p.restarts, r.LeaderEpoch},
		})
	}
	if from < to {
		if p.deliveredTo == 0 || r.Offset(from) < p.deliveredFrom {
			p.deliveredFrom = r.Offset(from)
		}
		p.deliveredTo = r.Offset(to-1) + 1
	}
	next := r.End
	if to < r.Count() {
		next = r.Offset(to)
	} else {
		p.reader = nil
	}
	if next > p.position.offset {
		p.position = position{true, next, int64(r.LeaderEpoch)}
	}
	return records
}
