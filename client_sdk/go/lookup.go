package millstream

import (
	"slices"

	"google.golang.org/protobuf/proto"

	pb "millstream.dev/sdk/go/millstream/v1"
)

// A broker accepts 10,000 queries in a request, and a partition may need two.
const lookupPartitionsMax = 5_000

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
		c.askLogs(ofLog[:min(len(ofLog), lookupPartitionsMax)])
	}
}

func (c *consumer) askGroup(cursors []*cursor) {
	request := &pb.FetchOffsetsRequest{GroupId: c.cluster.group, Partitions: byTopic(cursors), RequireStable: true}
	var response pb.FetchOffsetsResponse
	c.ask(cursors, pb.GroupCoordinatorService_FetchOffsets_FullMethodName, request, &response, func(p *cursor) {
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

// askLogs looks up the queries of cursors. The latest offset is the result if no record is as new as
// a time. It is looked up first, because a later look-up would skip the records that arrive between.
func (c *consumer) askLogs(cursors []*cursor) {
	var request pb.ListOffsetsRequest
	var response pb.ListOffsetsResponse
	add := func(p *cursor, query *pb.Position) (index int) {
		request.Queries = append(request.Queries, &pb.OffsetQuery{TopicId: []byte(p.topicID), Partition: uint32(p.Partition), Position: query})
		return len(request.Queries) - 1
	}
	// For each cursor, the indexes of its answers in order of preference.
	choices := map[*cursor][]int{}
	for _, p := range cursors {
		if _, byTime := p.query.Kind.(*pb.Position_TimestampMs); byTime {
			choices[p] = []int{add(p, queryFor(Latest))}
		}
		choices[p] = slices.Insert(choices[p], 0, add(p, p.query))
	}
	c.ask(cursors, pb.BrokerService_ListOffsets_FullMethodName, &request, &response, func(p *cursor) {
		for _, i := range choices[p] {
			if i >= len(response.Answers) {
				break
			} else if err := resultError(response.Answers[i]); err != nil {
				c.readFailed(p, err)
				return
			} else if offset := response.Answers[i].Offset; offset != nil {
				c.move(p, position{true, int64(*offset), -1}, nil)
				return
			}
		}
		c.stop(p, newError("INTERNAL", "the broker's response omits the offset"))
	})
}

// ask makes a call in the background, and then runs apply for each cursor that has not moved since.
func (c *consumer) ask(cursors []*cursor, method string, request, response proto.Message, apply func(*cursor)) {
	c.lookingUp = true
	newestToken := c.token
	c.cluster.goroutines.Go(func() {
		err := c.cluster.call(c.cluster.life, method, request, response)
		c.mu.Lock()
		defer c.mu.Unlock()
		for _, p := range cursors {
			switch {
			case p.token > newestToken:
			case err != nil:
				c.readFailed(p, err)
			default:
				apply(p)
			}
		}
		c.lookingUp = false
		c.news.broadcast()
		c.wake.ring()
	})
}
