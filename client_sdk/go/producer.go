package millstream

import (
	"cmp"
	"context"
	"slices"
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

// Flush waits until all records sent so far are acknowledged or have failed. It returns the first
// failure that no [Receipt.Wait] and no earlier Flush has returned, with the number of such records.
// A program therefore does not have to check receipts. Goroutines that share a client should, because
// Flush cannot know whose record failed.
//
// If ctx is done, Flush returns its error. Delivery continues, and the next Flush reports the failures.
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
	// Each Flush replaces it.
	failures *failures
	closed   bool
}

func newProducer(c *cluster) *producer {
	p := &producer{
		cluster:  c,
		wake:     newBell(),
		topics:   map[string]*topicQueues{},
		active:   map[*queue]struct{}{},
		routes:   map[string]*route{},
		failures: new(failures),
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
	q, byKey, err := topic.choose(partition, r.Key, size)
	if err != nil {
		return Receipt{}, err
	}
	b := q.open()
	if b == nil || b.bytes+size > batchBytesMax || !b.records.Takes(timeMs) {
		b = q.begin()
		p.active[q] = struct{}{}
		p.wake.ring()
	}
	if b.keysMappedBy == nil && byKey {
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
	failed := p.drain(ctx)
	if err := ctx.Err(); err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.report(failed)
}

// drain ends the linger of all batches, and waits for their outcomes or for ctx. It returns where
// failures were noted meanwhile: a concurrent Flush may take them, but the caller must not report
// success either.
func (p *producer) drain(ctx context.Context) []*failures {
	var outcomes []*outcome
	p.mu.Lock()
	failed := []*failures{p.failures}
	for q := range p.active {
		for _, b := range q.batches {
			b.sealed = true
			outcomes = append(outcomes, b.outcome)
		}
	}
	p.mu.Unlock()
	p.wake.ring()
	for i := 0; i < len(outcomes) && awaitClosed(ctx, outcomes[i].done) == nil; i++ {
		if f := outcomes[i].failures; f != nil && !slices.Contains(failed, f) {
			failed = append(failed, f)
		}
		outcomes = append(outcomes, outcomes[i].parts...)
	}
	return failed
}

// report returns the first unreported failure, and clears all failures so far.
func (p *producer) report(earlier []*failures) (err error) {
	for _, f := range append(earlier, p.failures) {
		err = cmp.Or(err, f.summary().orNil())
	}
	p.failures = new(failures)
	return err
}

func (p *producer) close(ctx context.Context) error {
	p.mu.Lock()
	p.closed = true
	p.room.broadcast()
	p.mu.Unlock()
	failed := p.drain(ctx)

	p.mu.Lock()
	defer p.mu.Unlock()
	dropped := newError("CLIENT_CLOSED", "the client was closed before all records were acknowledged")
	dropped.cause = ctx.Err()
	for _, r := range p.routes {
		p.disconnect(r, dropped)
	}
	p.failAll(dropped)
	return p.report(failed)
}
