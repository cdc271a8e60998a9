package millstream

import (
	"google.golang.org/protobuf/proto"

	pb "millstream.dev/sdk/go/millstream/v1"
)

// lookUpPositions starts a call for positions that are not known, unless one is under way.
func (c *consumer) lookUpPositions(clock *alarm) {
	if c.lookingUp {
		return
	}
	var ofGroup, ofLog []*cursor
	for _, p := range c.cursors {
		switch {
		case p.position.known || p.failure != nil || p.stage > reading && !p.seeking || !clock.due(p.retry.at):
		case p.query == nil:
			ofGroup = append(ofGroup, p)
		default:
			ofLog = append(ofLog, p)
		}
	}
	if ofGroup != nil {
		c.askGroup(ofGroup)
	} else if ofLog != nil {
		c.askLogs(ofLog)
	}
}

func (c *consumer) askGroup(cursors []*cursor) {
	request := &pb.FetchOffsetsRequest{GroupId: c.cluster.group, Partitions: byTopic(cursors), RequireStable: true}
	var response pb.FetchOffsetsResponse
	c.ask(cursors, pb.GroupCoordinatorService_FetchOffsets_FullMethodName, request, &response, func(_ int, p *cursor) {
		for _, stored := range response.Offsets {
			if int(stored.Partition) == p.Partition && string(stored.TopicId) == p.topicID {
				p.committed = position{true, int64(stored.Offset), -1}
				if stored.LeaderEpoch != nil {
					p.committed.epoch = int64(*stored.LeaderEpoch)
				}
				c.move(p, p.committed, nil)
				return
			}
		}
		c.startWithoutOffset(p)
	})
}

func (c *consumer) askLogs(cursors []*cursor) {
	var request pb.ListOffsetsRequest
	var response pb.ListOffsetsResponse
	for _, p := range cursors {
		request.Queries = append(request.Queries, &pb.OffsetQuery{TopicId: []byte(p.topicID), Partition: uint32(p.Partition), Position: p.query})
	}
	c.ask(cursors, pb.BrokerService_ListOffsets_FullMethodName, &request, &response, func(i int, p *cursor) {
		if i >= len(response.Answers) {
			c.stop(p, newError("INTERNAL", "the broker's response omits the offset"))
		} else if err := resultError(response.Answers[i]); err != nil {
			c.readFailed(p, err)
		} else if offset := response.Answers[i].Offset; offset != nil {
			c.move(p, position{true, int64(*offset), -1}, nil)
		} else {
			c.startAt(p, Latest) // no record is as new as the time
		}
	})
}

// ask makes a call in the background, and then runs apply for each cursor that has not moved since.
func (c *consumer) ask(cursors []*cursor, method string, request, response proto.Message, apply func(int, *cursor)) {
	c.lookingUp = true
	newestToken := c.token
	c.cluster.goroutines.Go(func() {
		err := c.cluster.call(c.cluster.life, method, request, response)
		c.mu.Lock()
		defer c.mu.Unlock()
		for i, p := range cursors {
			switch {
			case p.token > newestToken:
			case err != nil:
				c.readFailed(p, err)
			default:
				apply(i, p)
			}
		}
		c.lookingUp = false
		c.news.broadcast()
		c.wake.ring()
	})
}
