package millstream

import (
	"context"
	"sort"
)

// Receipt reports the result of sending a record. It may be copied, kept or discarded.
type Receipt struct {
	outcome *outcome
	index   int
}

// Delivery identifies where a record is stored.
type Delivery struct {
	Partition int
	// Offset is -1 in the rare case that the broker recognizes a retry as a duplicate, but no
	// longer knows the record's offset.
	Offset int64
}

// Wait returns when all in-sync replicas have the record, or when it has failed. If ctx is done
// first, delivery continues, and Wait may be called again. Flush and Close do not repeat a failure
// that Wait has returned.
func (r Receipt) Wait(ctx context.Context) (Delivery, error) {
	o := r.outcome
	if o == nil {
		return Delivery{}, newError("INVALID_REQUEST", "this receipt is empty because its record was not sent")
	}
	if err := awaitClosed(ctx, o.done); err != nil {
		return Delivery{}, err
	}
	switch {
	case o.parts != nil:
		n := sort.SearchInts(o.starts, r.index+1) - 1
		return Receipt{o.parts[n], r.index - o.starts[n]}.Wait(ctx)
	case o.err != nil:
		o.failures.reported(o, r.index)
		return Delivery{}, o.err
	case o.baseOffset < 0:
		return Delivery{o.partition, -1}, nil
	}
	return Delivery{o.partition, o.baseOffset + int64(r.index)}, nil
}

// outcome is shared by the receipts of a batch. It is read only after done is closed.
type outcome struct {
	done       chan struct{}
	partition  int
	baseOffset int64
	err        *Error
	// Set if the batch was split, with the index of each part's first record.
	parts  []*outcome
	starts []int

	// Set with err. Its lock guards the fields below.
	failures            *failures
	records, unreported int
	reported            []bool
}

func newOutcome(partition int) *outcome {
	return &outcome{done: make(chan struct{}), partition: partition, baseOffset: -1}
}
