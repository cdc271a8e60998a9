package millstream

import (
	"cmp"
	"context"
	"sync"
	"time"
	"unicode/utf8"

	"millstream.dev/sdk/go/internal/batch"
)

const anyPartition = -1

// Send copies a record into a batch and returns without waiting for delivery. It blocks only for
// the metadata of a new topic, and while the buffer is full. If it returns an error, the record is
// not sent.
//
// The client retries a batch until it is acknowledged or the delivery timeout expires. Retries
// neither duplicate records nor reorder them within a partition.
func (c *Client) Send(ctx context.Context, record Record) (Receipt, error) {
	return c.producer.send(ctx, anyPartition, &record)
}

// SendTo is like [Client.Send], but the caller chooses the partition.
func (c *Client) SendTo(ctx context.Context, partition int, record Record) (Receipt, error) {
	if partition < 0 {
		return Receipt{}, newError("INVALID_REQUEST", "the partition must not be negative, but is %d", partition)
	}
	return c.producer.send(ctx, partition, &record)
}

// Flush waits until all records sent so far are acknowledged or have failed. It returns an error if
// any record failed since the last Flush, so a program does not have to check receipts.
func (c *Client) Flush(ctx context.Context) error { return c.producer.flush(ctx) }

type producer struct {
	cluster *cluster
	wake    bell

	mu     sync.Mutex
	topics map[string]*topicQueues
	// The restores of the cluster that were followed.
	restores int
	// The queues that have batches.
	active        map[*queue]struct{}
	routes        map[string]*route
	identity      identity
	correlationID uint64
	buffered      int
	// Calls of Send that wait for room.
	blocked int
	room    condition
	// The first failure since the last Flush.
	failure *Error
	closed  bool
}

func newProducer(c *cluster) *producer {
	p := &producer{
		cluster: c,
		wake:    newBell(),
		topics:  map[string]*topicQueues{},
		active:  map[*queue]struct{}{},
		routes:  map[string]*route{},
	}
	c.drive(&p.mu, p.wake, p.step)
	return p
}

func (p *producer) send(ctx context.Context, partition int, r *Record) (Receipt, error) {
	own, size := batch.Size(r.Key, r.Value, r.Headers)
	if own > p.cluster.recordBytes {
		return Receipt{}, newError("RECORD_TOO_LARGE", "the record has %d bytes, but WithMaxRecordBytes allows %d", own, p.cluster.recordBytes)
	}
	for _, header := range r.Headers {
		if !utf8.ValidString(header.Name) {
			return Receipt{}, newError("INVALID_REQUEST", "the header name %q is not valid UTF-8", header.Name)
		}
	}
	if r.Timestamp.IsZero() {
		r.Timestamp = time.Now()
	}
	timeMs := r.Timestamp.UnixMilli()

	p.mu.Lock()
	defer p.mu.Unlock()
	topic, err := p.admit(ctx, r.Topic, size)
	if err != nil {
		return Receipt{}, err
	}
	q, err := topic.choose(partition, r.Key)
	if err != nil {
		return Receipt{}, err
	}
	b := q.open()
	if b == nil || b.bytes+size > batchBytesMax || !b.records.Takes(timeMs) {
		b = q.begin()
		p.active[q] = struct{}{}
		p.wake.ring()
	}
	if b.keysMappedBy == nil && partition == anyPartition && len(r.Key) > 0 {
		b.keysMappedBy = topic.view
	}
	b.records.Add(r.Key, r.Value, r.Headers, timeMs)
	b.bytes += size
	p.buffered += size
	// Full if another such record would not fit.
	if b.bytes+size > p.cluster.batchBytes {
		b.sealed = true
		p.wake.ring()
	}
	return Receipt{b.outcome, b.records.Count() - 1}, nil
}

// admit waits, without the lock, until the topic is known and the buffer has room.
func (p *producer) admit(ctx context.Context, name string, size int) (*topicQueues, error) {
	for !p.closed {
		err := ctx.Err()
		if err != nil {
			return nil, err
		}
		switch topic := p.queuesOf(name); {
		case topic == nil:
			p.mu.Unlock()
			err = p.cluster.findTopic(ctx, name, true).orNil()
			p.mu.Lock()
		case p.buffered > 0 && p.buffered+size > p.cluster.bufferBytes:
			p.blocked++
			p.wake.ring()
			err = p.room.wait(ctx, &p.mu)
			p.blocked--
		default:
			return topic, nil
		}
		if err != nil {
			return nil, err
		}
	}
	return nil, closedError()
}

func (p *producer) flush(ctx context.Context) error {
	var outcomes []*outcome
	p.mu.Lock()
	failure := p.failure
	for q := range p.active {
		for _, b := range q.batches {
			b.sealed = true
			outcomes = append(outcomes, b.outcome)
		}
	}
	p.mu.Unlock()
	p.wake.ring()
	for i := 0; i < len(outcomes); i++ {
		if err := awaitClosed(ctx, outcomes[i].done); err != nil {
			return err
		}
		failure = cmp.Or(failure, outcomes[i].err)
		outcomes = append(outcomes, outcomes[i].parts...)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	failure, p.failure = cmp.Or(failure, p.failure), nil
	return failure.orNil()
}

func (p *producer) close(ctx context.Context) error {
	p.mu.Lock()
	p.closed = true
	p.room.broadcast()
	p.mu.Unlock()
	err := p.flush(ctx)

	p.mu.Lock()
	defer p.mu.Unlock()
	dropped := newError("CLIENT_CLOSED", "the client was closed before all records were acknowledged")
	dropped.cause = ctx.Err()
	for _, r := range p.routes {
		p.disconnect(r, dropped)
	}
	p.failAll(dropped)
	return cmp.Or(p.failure.orNil(), err)
}
