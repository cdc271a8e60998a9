package millstream

import (
	"slices"
	"time"

	pb "millstream.dev/sdk/go/millstream/v1"
)

// take ends the wait for an answer. It returns nil if there was none.
func (r *route) take(key attempt) *pendingBatch {
	b := r.unanswered[key]
	if b != nil {
		delete(r.unanswered, key)
		r.bytes -= b.bytes
		b.sent = time.Time{}
		b.queue.unanswered--
	}
	return b
}

func (p *producer) answered(r *route, response *pb.ProduceResponse) {
	r.retry = retry{}
	for _, result := range response.Results {
		b := r.take(attempt{result.CorrelationId, string(result.TopicId), int(result.Partition)})
		if b == nil {
			continue
		}
		if err := resultError(result); err != nil && err.Reason != "DUPLICATE_SEQUENCE" {
			err.Indeterminate, err.retryAfter = result.Indeterminate, duration(result.RetryAfterMs)
			err.describeDenial("WRITE", b.queue.Topic)
			if len(result.RejectedRecords) > 0 {
				p.reject(b, result.RejectedRecords, err)
			} else {
				p.attemptFailed(b, err)
			}
			continue
		}
		if result.BaseOffset != nil {
			b.outcome.baseOffset = int64(*result.BaseOffset)
		}
		if !b.queue.rewinding {
			b.queue.retry = retry{}
		}
		p.finish(b)
		// A stream that was given up may still read the buffers.
		if !b.wasOnLostStream {
			b.records.Recycle()
		}
	}
	p.wake.ring()
}

func (p *producer) disconnect(r *route, err *Error) {
	if r.stream == nil {
		return
	}
	r.stream.close()
	if !r.stream.connected && err.transient() {
		p.cluster.warnings.log("cannot send records, retrying", err)
	}
	r.stream = nil
	r.retry.failed(err)
	for key := range r.unanswered {
		b := r.take(key)
		b.maybeStored, b.wasOnLostStream = !b.needsEpoch, true
		p.attemptFailed(b, err)
	}
}

func (p *producer) attemptFailed(b *pendingBatch, err *Error) {
	q := b.queue
	q.rewinding = true
	b.maybeStored = b.maybeStored || err.Indeterminate
	switch {
	case err.Reason == "OUT_OF_ORDER_SEQUENCE" || err.Reason == "UNKNOWN_PRODUCER":
		earlier := q.batches[:slices.Index(q.batches, b)]
		if slices.ContainsFunc(earlier, func(e *pendingBatch) bool { return !e.needsEpoch }) {
			return // it is in order once those are stored
		}
		// A restored log that rejects the sequence does not hold the batch, whatever the old log did.
		if v := p.cluster.view.Load(); b.maybeStored && b.restores == v.restores {
			if v.stale {
				q.retry.failed(err) // the watch may be about to report a restore
			} else {
				p.fail(b, err)
			}
			return
		}
		b.needsEpoch, p.identity.epochDue = true, true
		q.retry.failed(err)
	case err.Reason == "INVALID_PRODUCER_EPOCH":
		p.identity.retired = true
		p.fail(b, err)
	case (err.Reason == "RECORD_TOO_LARGE" || err.Reason == "INVALID_REQUEST") && b.records.Count() > 1:
		// The broker does not name the record whose size or timestamp it rejects.
		q.split(b, func(index int) bool { return index == b.records.Count()/2 })
	case err.transient():
		// A single refusal is normal while a topic or a leader is new.
		if q.retry.last != nil {
			p.cluster.warnings.log("cannot send records, retrying", err, "partition", q.TopicPartition)
		}
		q.retry.failed(err)
		p.cluster.checkRoute(q.leader.address, &q.retry)
	default:
		p.fail(b, err)
	}
}

// reject fails the records that a policy rejects. The others are sent again under a new epoch.
func (p *producer) reject(b *pendingBatch, indexes []uint32, err *Error) {
	q := b.queue
	q.rewinding = true
	// The leader has expected this sequence number, so its log has none of these batches.
	// After the gap, it cannot append them in this epoch either.
	for _, unstored := range q.batches[slices.Index(q.batches, b):] {
		unstored.maybeStored, unstored.needsEpoch = false, true
	}
	isRejected := func(index int) bool {
		_, found := slices.BinarySearch(indexes, uint32(index))
		return found
	}
	parts := q.split(b, func(index int) bool { return isRejected(index) != isRejected(index-1) })
	for n, part := range parts {
		if isRejected(b.outcome.starts[n]) {
			p.fail(part, err)
		}
	}
}

// fail gives up a batch for which no answer is awaited.
func (p *producer) fail(b *pendingBatch, err *Error) {
	own := *err
	own.Indeterminate = b.maybeStored
	b.outcome.err = &own
	p.failures.add(b.outcome, b.records.Count())
	if b.number.ID != 0 {
		p.identity.epochDue = true
	}
	p.cluster.warnings.log("records were not delivered", err, "partition", b.queue.TopicPartition)
	p.finish(b)
}

func (p *producer) failAll(err *Error) {
	for q := range p.active {
		p.failQueue(q, err)
	}
}

func (p *producer) failQueue(q *queue, err *Error) {
	for q.unanswered == 0 && len(q.batches) > 0 {
		p.fail(q.batches[0], err)
	}
}

func (p *producer) finish(b *pendingBatch) {
	b.queue.remove(b)
	if len(b.queue.batches) == 0 {
		delete(p.active, b.queue)
	}
	p.buffered -= b.bytes
	p.room.broadcast()
	close(b.outcome.done)
}
