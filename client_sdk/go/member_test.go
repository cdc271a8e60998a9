package millstream

import (
	"bytes"
	"context"
	"fmt"
	"hash/crc32"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"millstream.dev/sdk/go/internal/batch"
	pb "millstream.dev/sdk/go/millstream/v1"
)

// script plays the coordinator and the leader for a member that has partition 0 and has polled two
// of its three records. Heartbeats are not answered.
type script struct {
	*Client
	broker  *scriptedBroker
	session sessionCall
	fetch   fetchCall
	token   uint64
}

func startMember(t *testing.T, options ...Option) *script {
	s := join(t, startBroker(t), options...)
	s.assign(1, 0)
	s.acceptFetch()
	s.pushRecords()
	equal(t, len(must(s.Poll(t.Context()))), 2)
	return s
}

// join returns a member that has no partitions yet.
func join(t *testing.T, b *scriptedBroker, options ...Option) *script {
	s := &script{broker: b}
	s.Client = b.client(t, append([]Option{WithTopics("t"), WithGroup("g"), WithMaxPollRecords(2),
		WithAutoCommit(time.Hour), WithSessionTimeout(time.Hour)}, options...)...)
	s.acceptJoin()
	return s
}

// acceptFetch returns the offset of the next position that the client asks for.
func (s *script) acceptFetch() (offset uint64) {
	if s.fetch == nil {
		s.fetch = <-s.broker.fetches
	}
	for {
		if positions := must(s.fetch.Recv()).Positions; positions != nil {
			s.token = positions[0].Token
			return positions[0].Offset
		}
	}
}

// pushRecords pushes the offsets 0 to 2.
func (s *script) pushRecords() {
	var records batch.Builder
	for range 3 {
		records.Add(nil, []byte("v"), nil, 0)
	}
	data := bytes.Join(records.Encode(batch.Producer{}, batch.None), nil)
	var stored pb.RecordBatch
	must(0, proto.Unmarshal(data, &stored))
	*stored.HeaderCrc = crc32.Checksum(data[5:42], crc32.MakeTable(crc32.Castagnoli))
	s.push(&stored)
}

func (s *script) push(batches ...*pb.RecordBatch) {
	cost := uint32(proto.Size(&pb.FetchedPartition{Batches: batches}))
	s.fetch.Send(&pb.FetchResponse{Partitions: []*pb.FetchedPartition{{Token: s.token, Batches: batches, CostBytes: cost}}})
}

func (s *script) acceptJoin() *pb.Join {
	s.session = <-s.broker.sessions
	request := must(s.session.Recv())
	s.session.Send(&pb.SessionResponse{CorrelationId: request.CorrelationId, Kind: &pb.SessionResponse_Joined{Joined: &pb.Joined{MemberId: "m"}}})
	return request.GetJoin()
}

// assign returns the heartbeat that answers.
func (s *script) assign(epoch uint32, partitions ...uint32) *pb.Heartbeat {
	s.session.Send(&pb.SessionResponse{Kind: &pb.SessionResponse_Assignment{Assignment: &pb.Assignment{
		MemberEpoch: epoch, Partitions: []*pb.TopicPartitions{{Topic: "t", TopicId: testTopicID, Partitions: partitions}},
	}}})
	return must(s.session.Recv()).GetHeartbeat()
}

func (s *script) answerCommit(reason pb.ErrorReason) (offset uint64) {
	request := must(s.session.Recv())
	s.answer(request, reason)
	return request.GetCommit().Offsets[0].Offset
}

func (s *script) answer(request *pb.SessionRequest, reason pb.ErrorReason) {
	s.session.Send(&pb.SessionResponse{CorrelationId: request.CorrelationId, Kind: &pb.SessionResponse_CommitResult{
		CommitResult: &pb.SessionCommitResult{Results: []*pb.OffsetCommitResult{{Error: reason}}},
	}})
}

// close checks that Close commits these offsets, and then leaves the group.
func (s *script) close(t *testing.T, ctx context.Context, commits ...uint64) {
	t.Helper()
	closed := inBackground(func() error { return s.Close(ctx) })
	for _, offset := range commits {
		equal(t, s.answerCommit(0), offset)
	}
	equal(t, must(s.session.Recv()).GetLeave().GetMemberId(), "m")
	s.session.Send(&pb.SessionResponse{Kind: &pb.SessionResponse_Left{}})
	equal(t, <-closed, nil)
}

// change stands in for the passing of time.
func (s *script) change(action func(*member)) {
	s.consumer.mu.Lock()
	defer s.consumer.mu.Unlock()
	action(s.consumer.member)
}

func noting(into *string) Hook {
	return func(_ context.Context, _ *Client, partitions []TopicPartition) { *into += fmt.Sprint(partitions) }
}

func TestPartitionIsReleasedAfterTheHookAndTheCommit(t *testing.T) {
	var revoked string
	s := startMember(t, OnRevoke(noting(&revoked)))
	equal(t, len(s.assign(2).Owned), 1)
	equal(t, errorOf(s.Poll(briefly(t))), context.DeadlineExceeded)
	equal(t, revoked, "[t-0]")
	equal(t, s.answerCommit(pb.ErrorReason_ERROR_REASON_STALE_MEMBER_EPOCH), 2)
	equal(t, s.answerCommit(0), 2)
	equal(t, len(must(s.session.Recv()).GetHeartbeat().Owned), 0)
}

func TestHookMayCommit(t *testing.T) {
	committed := make(chan error, 1)
	s := startMember(t, OnRevoke(func(ctx context.Context, c *Client, _ []TopicPartition) { committed <- c.Commit(ctx) }))
	s.assign(2)
	go s.Poll(briefly(t))
	equal(t, s.answerCommit(0), 2)
	equal(t, <-committed, nil)
	equal(t, len(must(s.session.Recv()).GetHeartbeat().Owned), 0)
}

func TestNothingIsReturnedAfterTheEndOfTheSession(t *testing.T) {
	var lost string
	s := startMember(t, OnLost(noting(&lost)))
	s.change(func(m *member) { m.sessionEnd = time.Now() })
	equal(t, errorOf(s.Poll(briefly(t))), context.DeadlineExceeded)
	equal(t, lost, "[t-0]")
	equal(t, len(s.acceptJoin().Owned), 0)
}

func TestMemberThatDoesNotPollLeavesUntilItDoes(t *testing.T) {
	s := startMember(t)
	s.change(func(m *member) { m.polled = m.polled.Add(-time.Hour) })
	s.consumer.wake.ring()
	leave := must(s.session.Recv()).GetLeave()
	equal(t, leave.MemberId, "m")
	equal(t, leave.PollIntervalExceeded, true)
	s.session.Send(&pb.SessionResponse{Kind: &pb.SessionResponse_Left{}})
	failsWith(t, s.Commit(t.Context()), "UNKNOWN_MEMBER")
	equal(t, errorOf(s.Poll(briefly(t))), context.DeadlineExceeded)
	equal(t, s.acceptJoin().MemberId, "")
}

func TestPollDuringTheCommitOfAnOverdueMemberKeepsItsPartitions(t *testing.T) {
	s := startMember(t)
	must(s.Poll(t.Context()))
	s.change(func(m *member) { m.polled = m.polled.Add(-time.Hour) })
	s.consumer.wake.ring()
	request := must(s.session.Recv())
	equal(t, request.GetCommit().Offsets[0].Offset, 2)
	equal(t, errorOf(s.Poll(briefly(t))), context.DeadlineExceeded)
	s.answer(request, 0)
	committed := inBackground(func() error { return s.Commit(t.Context()) })
	equal(t, s.answerCommit(0), 3)
	equal(t, <-committed, nil)
}

func TestOnlyACommitThatWasRequestedAfterASeekRewinds(t *testing.T) {
	s := startMember(t)
	go s.Commit(t.Context())
	before := must(s.session.Recv())
	equal(t, s.Seek(TopicPartition{"t", 0}, 0), nil)
	go s.Commit(t.Context())
	s.answer(before, pb.ErrorReason_ERROR_REASON_STALE_MEMBER_EPOCH)
	for _, want := range []string{"2 false", "0 true"} {
		request := must(s.session.Recv())
		offset := request.GetCommit().Offsets[0]
		equal(t, fmt.Sprint(offset.Offset, offset.Rewind), want)
		s.answer(request, 0)
	}
}

func TestCommitWaitsForTheOffsetOfASeek(t *testing.T) {
	s := startMember(t)
	equal(t, s.Seek(TopicPartition{"t", 0}, OffsetLatest), nil)
	go s.Commit(t.Context())
	equal(t, s.answerCommit(0), listedOffset)
}

func TestSeekInTheRevokeHookIsCommitted(t *testing.T) {
	s := startMember(t, OnRevoke(func(_ context.Context, c *Client, partitions []TopicPartition) {
		c.SeekTime(partitions[0], time.Now())
	}))
	s.assign(2)
	go s.Poll(briefly(t))
	equal(t, s.answerCommit(0), listedOffset)
}

func TestCloseDoesNotCommitTheLastPoll(t *testing.T) {
	s := startMember(t)
	equal(t, must(s.Poll(t.Context()))[0].Offset, 2)
	s.close(t, t.Context(), 2)
	equal(t, s.broker.log.count("Commit()"), 1)
	equal(t, s.broker.log.count("up to 1 delivered"), 1)
	failsWith(t, errorOf(s.Poll(t.Context())), "CLIENT_CLOSED")
}

func TestDamagedBatchStopsPollUntilSeek(t *testing.T) {
	s := startMember(t)
	s.push(&pb.RecordBatch{Payload: make([]byte, 200)})
	equal(t, must(s.Poll(t.Context()))[0].Offset, 2)
	failsWith(t, errorOf(s.Poll(t.Context())), "CORRUPT_BATCH")
	err := failsWith(t, errorOf(s.Poll(t.Context())), "CORRUPT_BATCH")
	equal(t, s.Seek(*err.Partition, 4), nil)
	equal(t, len(must(s.fetch.Recv()).Removals), 1)
	equal(t, must(s.fetch.Recv()).Positions[0].Offset, 4)
}
