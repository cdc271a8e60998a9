package millstream

import (
	"fmt"
	"slices"

	pb "millstream.dev/sdk/go/millstream/v1"
)

const partitionPushBytes = 1 << 20

// source is the stream of batches from one broker.
type source struct {
	stream *stream
	// By token.
	cursors map[uint64]*cursor
	// Bytes of credit in pushes that wait for Poll, and bytes that are free to be granted again.
	held, free int
}

// fetch keeps every partition that can be read on the stream of its leader.
func (c *consumer) fetch(v *view, clock *alarm) {
	added := map[*source][]*pb.FetchPosition{}
	for _, p := range c.cursors {
		to := v.leader(p.partitionID)
		if to.address == "" {
			if v.has(p.partitionID) {
				c.cluster.warnings.log("waiting for a leader to fetch from", newError("LEADER_NOT_AVAILABLE", "%v has no leader", p.TopicPartition))
			}
			continue
		}
		if p.source != nil && p.leader != to {
			c.detach(p)
		}
		if p.source != nil || p.stage > reading || !p.position.known || p.awaitsCommit || p.failure != nil || !clock.due(p.retry.at) {
			continue
		}
		c.token++
		p.token, p.source, p.leader = c.token, c.sourceAt(to.address), to
		p.source.cursors[p.token] = p
		added[p.source] = append(added[p.source], &pb.FetchPosition{
			TopicId:     []byte(p.topicID),
			Partition:   uint32(p.Partition),
			Token:       p.token,
			Offset:      uint64(p.position.offset),
			LastEpoch:   p.position.lastEpoch(),
			LeaderEpoch: new(to.epoch),
		})
	}
	for s, positions := range added {
		s.stream.send(&pb.FetchRequest{Positions: positions})
	}
}

func (c *consumer) sourceAt(address string) *source {
	if s := c.sources[address]; s != nil {
		return s
	}
	s := &source{cursors: map[uint64]*cursor{}}
	s.stream = openStream(c.cluster, address, pb.BrokerService_Fetch_FullMethodName, &c.mu, c.wake,
		func(response *fetchResponse) { c.pushed(s, response) },
		func(err *Error) {
			delete(c.sources, address)
			for _, p := range s.cursors {
				c.readFailed(p, err)
			}
		})
	s.stream.send(&pb.FetchRequest{
		Settings:    &pb.FetchSettings{MaxPartitionBytes: partitionPushBytes},
		CreditBytes: uint64(c.cluster.fetchBytes),
	})
	c.sources[address] = s
	return s
}

func (c *consumer) pushed(s *source, response *fetchResponse) {
	for _, one := range response.pushes {
		s.held += one.cost
		p := s.cursors[one.head.Token]
		if p != nil && one.head.Error == 0 {
			p.retry = retry{}
		}
		if p == nil || len(one.batches) == 0 && one.head.Error == 0 {
			c.giveBack(s, one)
			continue
		}
		if p.pushes = append(p.pushes, one); len(p.pushes) == 1 {
			c.ready = append(c.ready, p)
		}
		c.news.broadcast()
	}
}

// giveBack grants credit in large portions, because each message costs the broker as much as a
// push. But a batch that is larger than the credit comes only once all of it is back.
func (c *consumer) giveBack(s *source, used *push) {
	s.held -= used.cost
	s.free += used.cost
	window := c.cluster.fetchBytes
	if s.free >= window/4 || s.free > 0 && s.held == 0 && window-s.free < requestBytesMax {
		s.stream.send(&pb.FetchRequest{CreditBytes: uint64(s.free)})
		s.free = 0
	}
}

// finishPush ends the turn of the first ready cursor. The error of a push counts only now, after
// the records that came before it.
func (c *consumer) finishPush(p *cursor) {
	done := p.pushes[0]
	p.pushes[0] = nil
	p.pushes, c.ready = p.pushes[1:], c.ready[1:]
	if len(p.pushes) > 0 {
		c.ready = append(c.ready, p)
	}
	c.giveBack(p.source, done)
	switch err := resultError(&done.head); {
	case err == nil:
	case err.Reason == "OFFSET_OUT_OF_RANGE" && c.cluster.startRule() != Nowhere:
		c.resetPosition(p, int64(done.head.LogStartOffset))
	default:
		if end := done.head.TruncatedOffset; end != nil {
			err.Message += fmt.Sprintf(" (the log diverges at offset %d)", *end)
		}
		err.describeDenial("READ", p.Topic)
		c.readFailed(p, err)
		c.cluster.checkRoute(p.leader.address, &p.retry)
	}
}

// resetPosition moves a position that is outside the log.
func (c *consumer) resetPosition(p *cursor, logStart int64) {
	if offset := p.position.offset; offset < logStart {
		c.cluster.logger.Warn(fmt.Sprintf("millstream: the offsets %d to %d of %v were deleted before they were read, so the client continues at offset %d",
			offset, logStart-1, p.TopicPartition, logStart))
		c.move(p, position{true, logStart, -1}, nil)
	} else {
		c.cluster.logger.Warn("millstream: the offset is out of range, so the position is reset and records may be skipped",
			"partition", p.TopicPartition, "offset", offset, "at", c.cluster.startRule())
		c.startAt(p, c.cluster.startRule())
	}
}

func (c *consumer) readFailed(p *cursor, err *Error) {
	switch {
	case err.isDenial():
		c.report(err)
		p.retry.denied(err)
		c.detach(p)
		return
	case !err.transient():
		c.stop(p, err)
		return
	case p.retry.last != nil: // a single refusal is normal while a topic or a leader is new
		c.cluster.warnings.log("cannot read, retrying", err, "partition", p.TopicPartition)
	}
	p.retry.failed(err)
	c.detach(p)
}

// detach takes a partition off its stream and drops what was fetched ahead. Its position stays.
func (c *consumer) detach(p *cursor) {
	if s := p.source; s != nil {
		delete(s.cursors, p.token)
		s.stream.send(&pb.FetchRequest{Removals: []*pb.FetchRemoval{{TopicId: []byte(p.topicID), Partition: uint32(p.Partition)}}})
		for _, dropped := range p.pushes {
			c.giveBack(s, dropped)
		}
		c.ready = slices.DeleteFunc(c.ready, func(other *cursor) bool { return other == p })
	}
	c.token++
	p.token, p.source, p.pushes, p.reader = c.token, nil, nil, nil
	c.wake.ring()
}
