package millstream

import (
	"math"

	"millstream.dev/sdk/go/internal/batch"
	pb "millstream.dev/sdk/go/millstream/v1"
)

const epochMax = 32767

// identity is the producer id with its epoch. BrokerService.Produce has the rules.
type identity struct {
	id    uint64
	epoch uint32
	// There is a gap in the sequences of a partition.
	epochDue bool
	// The id must be replaced: another producer has used a later epoch, or the cluster was restored.
	retired bool
	asking  bool
	retry   retry
}

func sequenceAfter(sequence uint32, count int) uint32 {
	return (sequence + uint32(count)) & math.MaxInt32
}

func (i *identity) number(b *pendingBatch) {
	q := b.queue
	if q.next.ID != i.id || q.next.Epoch != i.epoch {
		q.next = batch.Producer{ID: i.id, Epoch: i.epoch}
	}
	b.sealed, b.number = true, q.next
	q.next.Sequence = sequenceAfter(q.next.Sequence, b.records.Count())
}

// beginEpoch does nothing until the fate of every batch is known: one that may have been appended
// could be stored twice under another epoch.
func (p *producer) beginEpoch() {
	for q := range p.active {
		if q.unanswered > 0 || q.inDoubt() {
			return
		}
	}
	for q := range p.active {
		for _, b := range q.batches {
			b.number, b.needsEpoch = batch.Producer{}, false
		}
	}
	i := &p.identity
	if i.epoch++; i.epoch > epochMax || i.retired {
		i.id = 0
	}
	i.epochDue, i.retired = false, false
}

// identify reports whether there is a producer id, and asks for one if not.
func (p *producer) identify(clock *alarm) bool {
	i := &p.identity
	if i.id != 0 {
		return true
	}
	if i.asking || !clock.due(i.retry.at) {
		return false
	}
	i.asking = true
	p.cluster.goroutines.Go(func() {
		var response pb.AllocateProducerIdResponse
		err := p.cluster.call(p.cluster.life, pb.MetadataService_AllocateProducerId_FullMethodName, new(pb.AllocateProducerIdRequest), &response)
		p.mu.Lock()
		defer p.mu.Unlock()
		i.asking = false
		switch {
		case err == nil:
			*i = identity{id: response.ProducerId, epoch: response.ProducerEpoch}
		case err.transient():
			i.retry.failed(err)
			p.cluster.warnings.log("cannot get a producer id, retrying", err)
		default:
			p.failAll(err)
		}
		p.wake.ring()
	})
	return false
}
