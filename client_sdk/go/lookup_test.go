package millstream

import (
	"slices"
	"testing"
	"time"

	pb "millstream.dev/sdk/go/millstream/v1"
)

func TestNewGroupStartsAtTheEarliestOffset(t *testing.T) {
	s := join(t, startBroker(t))
	s.broker.newGroup.Store(true)
	s.assign(1, 0)
	equal(t, s.acceptFetch(), 0)
}

func TestLatestIsCommittedBeforeAnythingIsFetched(t *testing.T) {
	s := join(t, startBroker(t), WithStart(Latest), WithAutoCommit(0))
	s.broker.newGroup.Store(true)
	s.assign(1, 0)
	for _, reason := range []pb.ErrorReason{pb.ErrorReason_ERROR_REASON_STALE_MEMBER_EPOCH, pb.ErrorReason_ERROR_REASON_INVALID_REQUEST, 0} {
		request := must(s.session.Recv())
		equal(t, request.GetCommit().Offsets[0].Offset, listedOffset)
		equal(t, len(s.broker.fetches), 0)
		s.answer(request, reason)
	}
	equal(t, s.acceptFetch(), listedOffset)
	s.close(t, t.Context())
	equal(t, s.broker.log.count("Commit()"), 0)
}

func TestNewKnowsTheLatestOffsetAlthoughTheLeaderIsNotReady(t *testing.T) {
	b := startBroker(t)
	b.failingLookups.Store(2)
	c := b.client(t, WithTopics("t")).consumer
	c.mu.Lock()
	defer c.mu.Unlock()
	equal(t, c.cursors[TopicPartition{"t", 0}].position.offset, listedOffset)
}

func TestSeekTimeSkipsNoRecordThatArrivesDuringTheLookup(t *testing.T) {
	s := startMember(t)
	equal(t, s.SeekTime(TopicPartition{"t", 0}, time.Now()), nil)
	equal(t, s.acceptFetch(), listedOffset)
}

func TestLookupOfMorePartitionsThanARequestMayHaveIsDivided(t *testing.T) {
	const count = 10_001
	b := startBroker(t)
	c := b.client(t, WithTopics("large"))
	b.changes <- &pb.WatchClusterResponse{Topics: []*pb.Topic{
		{Name: "large", TopicId: []byte("id"), Partitions: slices.Repeat([]*pb.Partition{{LeaderId: new(uint32(1))}}, count)},
	}}
	polled := inBackground(func() error { return errorOf(c.Poll(t.Context())) })
	select {
	case err := <-polled:
		t.Fatal(err)
	case call := <-b.fetches:
		for fetched := 0; fetched < count; {
			fetched += len(must(call.Recv()).Positions)
		}
	}
}

func TestDeletedPositionContinuesAtTheLogStartOffset(t *testing.T) {
	s := startMember(t, WithStart(Latest))
	s.fetch.Send(&pb.FetchResponse{Partitions: []*pb.FetchedPartition{
		{Token: s.token, Error: pb.ErrorReason_ERROR_REASON_OFFSET_OUT_OF_RANGE, LogStartOffset: 6},
	}})
	must(s.Poll(t.Context()))
	go s.Poll(t.Context())
	equal(t, s.acceptFetch(), 6)
	equal(t, s.broker.log.count("offsets 3 to 5 of t-0 were deleted"), 1)
}
