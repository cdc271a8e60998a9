package millstream

import (
	"slices"
	"time"

	"millstream.dev/sdk/go/internal/batch"
)

// pendingBatch is a batch that is neither acknowledged nor given up.
type pendingBatch struct {
	queue   *queue
	records *batch.Builder
	outcome *outcome
	bytes   int
	created time.Time
	// The view by which its first key was mapped to the partition. Nil if no key was.
	keysMappedBy *view
	// It takes no more records.
	sealed bool
	// Zero until it is first sent, and then the same for a whole epoch (invariant 23).
	number batch.Producer
	// How many restores of the cluster were known when it got that number.
	restores int
	// Zero unless an answer is awaited.
	sent time.Time
	// How long that answer may take.
	timeout time.Duration
	// An attempt ended without saying whether it was appended.
	maybeStored bool
	// It was on a stream that was given up.
	wasOnLostStream bool
	// It was not appended, and cannot be under this epoch.
	needsEpoch bool
}

// queue holds the pending batches of a partition in order.
type queue struct {
	partitionID
	batches []*pendingBatch
	next    batch.Producer
	// All unanswered batches are on the stream to this leader.
	leader     leader
	unanswered int
	// An attempt failed. To keep the order, nothing is sent until all others are answered.
	rewinding bool
	retry     retry
}

// open returns the batch that still takes records, or nil.
func (q *queue) open() *pendingBatch {
	if n := len(q.batches); n > 0 && !q.batches[n-1].sealed {
		return q.batches[n-1]
	}
	return nil
}

func (q *queue) begin() *pendingBatch {
	b := &pendingBatch{queue: q, outcome: newOutcome(q.Partition), created: time.Now()}
	if n := len(q.batches); n > 0 {
		q.batches[n-1].sealed = true
		b.records = q.batches[n-1].records.Successor()
	} else {
		b.records = new(batch.Builder)
	}
	q.batches = append(q.batches, b)
	return b
}

func (q *queue) remove(b *pendingBatch) {
	// It is near the front of what may be a long queue, so move the batches before it.
	copy(q.batches[1:], q.batches[:slices.Index(q.batches, b)])
	q.batches[0] = nil
	q.batches = q.batches[1:]
}

// inDoubt reports whether a batch may have been appended under the number that it has now.
func (q *queue) inDoubt() bool {
	return slices.ContainsFunc(q.batches, func(b *pendingBatch) bool {
		return b.maybeStored && b.number.ID != 0 && !b.needsEpoch
	})
}

// split replaces a batch by parts, so that a record that the broker rejects fails alone. A part
// begins at each index for which isStart holds. All records keep their sequence numbers.
func (q *queue) split(b *pendingBatch, isStart func(index int) bool) []*pendingBatch {
	count := b.records.Count()
	starts := []int{0}
	for i := 1; i < count; i++ {
		// A part gets another base timestamp, which may be too far from some of its records.
		delta := b.records.Time(i) - b.records.Time(starts[len(starts)-1])
		if isStart(i) || delta != int64(int32(delta)) {
			starts = append(starts, i)
		}
	}
	parts := make([]*pendingBatch, len(starts))
	bytesLeft := b.bytes
	for n, from := range starts {
		part, to := *b, count
		part.bytes = bytesLeft
		if n+1 < len(starts) {
			part.bytes, to = 0, starts[n+1]
			for i := from; i < to; i++ {
				_, size := batch.Size(b.records.Key(i), b.records.Value(i), b.records.Headers(i))
				part.bytes += size
			}
		}
		bytesLeft -= part.bytes
		part.records, part.outcome = b.records.Slice(from, to), newOutcome(q.Partition)
		part.number.Sequence = sequenceAfter(b.number.Sequence, from)
		parts[n] = &part
		b.outcome.parts = append(b.outcome.parts, part.outcome)
	}
	at := slices.Index(q.batches, b)
	q.batches = slices.Replace(q.batches, at, at+1, parts...)
	b.outcome.starts = starts
	close(b.outcome.done)
	return parts
}
