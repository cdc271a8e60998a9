package millstream

import "context"

// Receipt tells what became of a record that was sent. It may be copied, kept or dropped.
type Receipt struct {
	outcome *outcome
	index   int
}

// Delivery says where a record is stored.
type Delivery struct {
	Partition int
	// Offset is -1 in the rare case that the broker knows a repeated record, but no longer its offset.
	Offset int64
}

// Wait returns once every in-sync replica has the record, or it has failed. If ctx ends first the
// record stays on its way, and Wait may be called again.
func (r Receipt) Wait(ctx context.Context) (Delivery, error) {
	o := r.outcome
	if o == nil {
		return Delivery{}, newError("INVALID_REQUEST", "this receipt is empty because its record was not sent")
	}
	if err := awaitClosed(ctx, o.done); err != nil {
		return Delivery{}, err
	}
	switch {
	case o.halves != nil && r.index < o.middle:
		return Receipt{o.halves[0], r.index}.Wait(ctx)
	case o.halves != nil:
		return Receipt{o.halves[1], r.index - o.middle}.Wait(ctx)
	case o.err != nil:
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
	// Set if the batch was split before the record with the index middle.
	halves []*outcome
	middle int
}

func newOutcome(partition int) *outcome {
	return &outcome{done: make(chan struct{}), partition: partition, baseOffset: -1}
}
