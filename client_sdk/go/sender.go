package millstream

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"millstream.dev/sdk/go/internal/batch"
	pb "millstream.dev/sdk/go/millstream/v1"
)

const (
	// Leaders remember this many batches of a producer (invariant 23).
	inFlightMax = 5
	// As in Nagle's algorithm: many small batches in flight would only queue up at the broker.
	lingerInFlight = 10 * time.Millisecond
	// Batches of several partitions share a request up to this size.
	requestBytesTarget = 256 << 10
	// A deposed leader answers at once, unless it hangs.
	deposedPatience = time.Second
	// A request gets the time to upload it, and those before it, at this rate of 8 kB/s.
	uploadTimePerByte = time.Second / 8000
)

// route is the way of batches to one broker.
type route struct {
	stream     *stream
	retry      retry
	unanswered map[attempt]*pendingBatch
	// The size of the unanswered batches.
	bytes int
	// The request that the running step fills, and the queue that added to it last.
	request   *produceRequest
	lastQueue *queue
}

// attempt is how an answer names its batch.
type attempt struct {
	correlationID uint64
	topicID       string
	partition     int
}

// step gives up what is overdue and sends what is ready.
func (p *producer) step(v *view, clock *alarm) {
	p.followRestore(v)
	for q := range p.active {
		p.expire(q, v, clock)
	}
	if p.identity.epochDue {
		p.beginEpoch()
	}
	if len(p.active) == 0 || !p.identify(clock) {
		return
	}
	for q := range p.active {
		p.dispatch(q, v.leader(q.partitionID), clock)
	}
	for _, r := range p.routes {
		r.request = nil
	}
}

func (p *producer) expire(q *queue, v *view, clock *alarm) {
	overdue := func(b *pendingBatch) bool { return clock.due(b.created.Add(p.cluster.deliveryTimeout)) }
	if q.unanswered > 0 {
		oldest := q.batches[slices.IndexFunc(q.batches, func(b *pendingBatch) bool { return !b.sent.IsZero() })]
		patience := oldest.timeout
		if v.leader(q.partitionID) != q.leader {
			patience = min(patience, deposedPatience)
		}
		if !clock.due(oldest.sent.Add(patience)) && !overdue(q.batches[0]) {
			return
		}
		p.disconnect(p.routes[q.leader.address], newError("TIMED_OUT", "%s did not respond", q.leader.address))
		p.wake.ring() // other queues were on that stream too
	}
	if !v.has(q.partitionID) {
		p.followTopic(q, v)
	}
	for len(q.batches) > 0 && overdue(q.batches[0]) {
		message := fmt.Sprintf("%v did not acknowledge the record within %v", q.TopicPartition, p.cluster.deliveryTimeout)
		p.fail(q.batches[0], timeoutError(message, cmp.Or(q.retry.last, p.identity.retry.last), nil))
	}
}

func (p *producer) dispatch(q *queue, to leader, clock *alarm) {
	if to.address == "" {
		q.retry.last = newError("LEADER_NOT_AVAILABLE", "%v has no leader", q.TopicPartition)
		p.cluster.warnings.log("waiting for a leader to produce to", q.retry.last)
		return
	}
	if q.unanswered > 0 && (q.rewinding || to != q.leader) {
		return
	}
	if to == q.leader && !clock.due(q.retry.at) {
		return
	}
	// Before a new epoch, only that is sent which helps to learn the fate of a batch.
	if p.identity.epochDue && !q.inDoubt() {
		return
	}
	r := p.routeTo(to.address, clock)
	// What is never put on a stream is certain not to be stored.
	if r.stream == nil || !r.stream.connected {
		q.retry.last = cmp.Or(r.retry.last, q.retry.last)
		if r.stream == nil && r.retry.last.blocksLogin() {
			p.failQueue(q, r.retry.last)
		}
		return
	}
	q.leader, q.rewinding = to, false
	for _, b := range q.batches {
		if q.unanswered == inFlightMax {
			return
		}
		if !b.sent.IsZero() || b.needsEpoch {
			continue
		}
		if b.number.ID == 0 {
			if p.identity.epochDue || p.lingers(b, clock) {
				return
			}
			p.identity.number(b)
			b.restores = p.restores
		}
		p.put(r, b)
		b.sent, b.timeout = clock.now, p.cluster.requestTimeout+time.Duration(r.bytes)*uploadTimePerByte
		q.unanswered++
		clock.due(b.sent.Add(b.timeout))
	}
}

func (p *producer) lingers(b *pendingBatch, clock *alarm) bool {
	linger := p.cluster.linger
	if p.blocked > 0 {
		linger = 0 // no more records can come
	}
	if b.queue.unanswered > 0 {
		linger = max(linger, lingerInFlight)
	}
	return !b.sealed && !clock.due(b.created.Add(linger))
}

func (p *producer) routeTo(address string, clock *alarm) *route {
	r := p.routes[address]
	if r == nil {
		r = &route{unanswered: map[attempt]*pendingBatch{}}
		p.routes[address] = r
	}
	if r.stream == nil && clock.due(r.retry.at) {
		r.stream = openStream(p.cluster, address, pb.BrokerService_Produce_FullMethodName, &p.mu, p.wake,
			func(response *pb.ProduceResponse) { p.answered(r, response) },
			func(err *Error) { p.disconnect(r, err) })
	}
	return r
}

func (p *producer) put(r *route, b *pendingBatch) {
	q := b.queue
	if r.request == nil || r.lastQueue == q || r.request.bytes+b.bytes > requestBytesTarget {
		p.correlationID++
		r.request = &produceRequest{
			head: &pb.ProduceRequest{
				CorrelationId: p.correlationID,
				Acks:          pb.Acks_ACKS_ALL,
				TimeoutMs:     milliseconds(p.cluster.requestTimeout),
			},
			codec: batch.Codecs[p.cluster.compression],
		}
		r.stream.send(r.request) // the stream takes it only when this step gives up the lock
	}
	head := &pb.ProducePartition{TopicId: []byte(q.topicID), Partition: uint32(q.Partition), LeaderEpoch: new(q.leader.epoch)}
	r.request.partitions = append(r.request.partitions, producePartition{head, b.number, b.records})
	r.request.bytes += b.bytes
	r.bytes += b.bytes
	r.lastQueue = q
	r.unanswered[attempt{r.request.head.CorrelationId, q.topicID, q.Partition}] = b
}
