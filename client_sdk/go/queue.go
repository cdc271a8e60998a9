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

// split replaces a batch by its halves, so that a record that is too large fails alone. All
// records keep their sequence numbers.
func (q *queue) split(b *pendingBatch) {
	count := b.records.Count()
	middle := count / 2
	// The second half gets another base timestamp, which may be too far from some of its records.
	for from := middle; from < count; from++ {
		if delta := b.records.Time(from) - b.records.Time(middle); delta != int64(int32(delta)) {
			middle = from
		}
	}
	first, second := *b, *b
	first.records, second.records = b.records.Slice(0, middle), b.records.Slice(middle, count)
	first.outcome, second.outcome = newOutcome(q.Partition), newOutcome(q.Partition)
	first.bytes = 0
	for i := range middle {
		_, size := batch.Size(b.records.Key(i), b.records.Value(i), b.records.Headers(i))
		first.bytes += size
	}
	second.bytes -= first.bytes
	second.number.Sequence = sequenceAfter(b.number.Sequence, middle)
	at := slices.Index(q.batches, b)
	q.batches = slices.Replace(q.batches, at, at+1, &first, &second)
	b.outcome.halves, b.outcome.middle = []*outcome{first.outcome, second.outcome}, middle
	close(b.outcome.done)
}
