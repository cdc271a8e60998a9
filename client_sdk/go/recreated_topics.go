package millstream

// This file holds what a producer does with batches whose topic id no longer exists, because the
// topic was deleted or the cluster was restored. They go to the topic that now has the name.

import (
	"slices"

	"millstream.dev/sdk/go/internal/batch"
)

// followTopic handles a queue that awaits no response, and whose partition is not in the view.
func (p *producer) followTopic(q *queue, v *view) {
	if denial := v.denied[q.Topic]; denial != nil && v.topics[q.Topic] == nil {
		p.failQueue(q, denial)
		return
	}
	for _, b := range slices.Clone(q.batches) {
		if !b.fitsSuccessor(v, p.cluster.settings) {
			p.fail(b, newError("UNKNOWN_TOPIC", "the topic %q was deleted", q.Topic))
		}
	}
	switch topic := v.topics[q.Topic]; {
	case len(q.batches) == 0:
	case topic == nil:
		p.findSuccessor(p.topics[q.Topic])
	case q.Partition >= len(topic.Partitions):
		p.failMissing(q, newError("UNKNOWN_PARTITION", "%v no longer exists", q.TopicPartition))
	default:
		q.topicID, q.next = string(topic.TopicId), batch.Producer{}
		for _, b := range q.batches {
			if b.number.ID != 0 {
				b.needsEpoch, p.identity.epochDue = true, true
			}
		}
	}
}

// fitsSuccessor reports whether a batch may go to the recreated topic. It may not if consumers may
// have read it from the deleted topic, or if its keys now belong to other partitions. After a
// restore, every batch is sent again.
func (b *pendingBatch) fitsSuccessor(v *view, s *settings) bool {
	if b.maybeStored && b.restores == v.restores {
		return false
	}
	old, topic := b.keysMappedBy, v.topics[b.queue.Topic]
	if old == nil || old.restores != v.restores || topic == nil {
		return true
	}
	deleted := old.topics[topic.Name]
	return len(deleted.Partitions) == len(topic.Partitions) && s.partitionerOf(deleted) == s.partitionerOf(topic)
}

// findSuccessor looks a missing topic up, and fails its records if it does not exist. Only after a
// restore may the look-up create the topic, because waiting records must not undo a deletion.
func (p *producer) findSuccessor(t *topicQueues) {
	if t.searching {
		return
	}
	t.searching = true
	name, create := t.topic.Name, t.view.restores != p.restores
	p.cluster.goroutines.Go(func() {
		err := p.cluster.findTopic(p.cluster.life, name, create)
		p.mu.Lock()
		defer p.mu.Unlock()
		t.searching = false
		if err != nil && p.cluster.view.Load().topics[name] == nil {
			for _, q := range t.queues {
				p.failMissing(q, err)
			}
		}
		p.wake.ring()
	})
}

// failMissing fails the batches of a partition that does not exist, and says if a restore is why.
func (p *producer) failMissing(q *queue, err *Error) {
	own := *err
	if p.topics[q.Topic].view.restores != p.restores {
		own.Message = restored + ": " + err.Message
	}
	p.failQueue(q, &own)
}
