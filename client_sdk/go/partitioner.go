package millstream

import (
	"math/rand/v2"

	pb "millstream.dev/sdk/go/millstream/v1"
)

// Records without a key move to the next partition after this many bytes, as in Kafka's clients.
// A burst would otherwise fit into one batch, and so reach only one consumer.
const stickyBytesMax = 16 << 10

// topicQueues spreads the records of a topic over its partitions.
type topicQueues struct {
	view        *view
	topic       *pb.Topic
	partitioner Partitioner
	// The queues outlive a topic that is recreated, which keeps the records in order. There may
	// therefore be more queues than partitions.
	queues []*queue
	// Where records without a key go until its batch is sealed, and how much has gone there.
	sticky, stickyBytes int
	// The topic is missing from the view, and a look-up is in progress.
	searching bool
}

// queuesOf returns nil if the topic is not in the view.
func (p *producer) queuesOf(name string) *topicQueues {
	v := p.cluster.view.Load()
	p.followRestore(v)
	t := p.topics[name]
	if t != nil && t.view == v {
		return t
	}
	topic := v.topics[name]
	if topic == nil {
		return nil
	}
	if t == nil {
		t = &topicQueues{sticky: rand.N(len(topic.Partitions))}
		p.topics[name] = t
	}
	t.view, t.topic, t.sticky = v, topic, t.sticky%len(topic.Partitions)
	t.partitioner = p.cluster.partitionerOf(topic)
	for n := len(t.queues); n < len(topic.Partitions); n++ {
		t.queues = append(t.queues, &queue{partitionID: partitionID{TopicPartition{name, n}, string(topic.TopicId)}})
	}
	return t
}

// choose returns the queue for a record, and whether its key decided.
func (t *topicQueues) choose(partition int, key []byte, size int) (_ *queue, byKey bool, _ error) {
	count := len(t.topic.Partitions)
	switch {
	case partition >= count:
		return nil, false, newError("UNKNOWN_PARTITION", "the topic %q has the partitions 0 to %d, not %d", t.topic.Name, count-1, partition)
	case partition != anyPartition:
		return t.queues[partition], false, nil
	case t.partitioner == "" && key != nil:
		return nil, false, newError("UNSUPPORTED", "this client does not know how the topic %q maps keys to partitions: upgrade it, or use SendTo", t.topic.Name)
	}
	if partition = t.partitioner.partition(key, count); partition == anyPartition {
		return t.stickyQueue(size), false, nil
	}
	return t.queues[partition], true, nil
}

// stickyQueue returns the queue for a record without a key. It prefers partitions that have a leader.
func (t *topicQueues) stickyQueue(size int) *queue {
	if t.queues[t.sticky].open() == nil || t.stickyBytes >= stickyBytesMax {
		t.stickyBytes = 0
		for range t.topic.Partitions {
			t.sticky = (t.sticky + 1) % len(t.topic.Partitions)
			if t.view.leader(partitionID{t.queues[t.sticky].TopicPartition, string(t.topic.TopicId)}).address != "" {
				break
			}
		}
	}
	t.stickyBytes += size
	return t.queues[t.sticky]
}
