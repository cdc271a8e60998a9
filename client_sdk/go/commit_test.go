package millstream

import (
	"context"
	"slices"
	"testing"
	"time"

	pb "millstream.dev/sdk/go/millstream/v1"
)

func TestCloseWithACancelledContextCommitsButACancelledPollMarksNothing(t *testing.T) {
	s := startMember(t)
	must(s.Poll(t.Context()))
	equal(t, errorOf(s.Poll(cancelled(t))), context.Canceled)
	s.close(t, cancelled(t), 2)
}

func TestCommitInTheRevokeHookOfCloseOmitsTheLastPoll(t *testing.T) {
	s := startMember(t, WithAutoCommit(0), OnRevoke(func(_ context.Context, c *Client, _ []TopicPartition) {
		c.Commit(context.Background())
	}))
	must(s.Poll(t.Context()))
	s.close(t, t.Context(), 2)
}

func TestHookThatCallsPollOrCloseGetsAnError(t *testing.T) {
	var errs []error
	s := startMember(t, OnAssigned(func(ctx context.Context, c *Client, _ []TopicPartition) {
		errs = append(errs, errorOf(c.Poll(ctx)), c.Close(ctx))
	}))
	failsWith(t, errs[0], "INVALID_REQUEST")
	failsWith(t, errs[1], "INVALID_REQUEST")
	equal(t, must(s.Poll(t.Context()))[0].Offset, 2)
}

func TestCloseDeliversAndCommitsAlthoughAHookPanics(t *testing.T) {
	s := startMember(t, OnRevoke(func(context.Context, *Client, []TopicPartition) { panic("bug") }))
	must(s.Poll(t.Context()))
	receipt := sendOne(t, s.Client, 0)
	panicked := make(chan any)
	go func() {
		defer func() { panicked <- recover() }()
		s.Close(t.Context())
	}()
	expectBatch(t, <-s.broker.produces, 1, 0, 0)("")
	equal(t, s.answerCommit(0), 2)
	must(s.session.Recv())
	s.session.Send(&pb.SessionResponse{Kind: &pb.SessionResponse_Left{}})
	equal(t, <-panicked, "bug")
	equal(t, errorOf(receipt.Wait(t.Context())), nil)
}

// startManualMember returns a member without automatic commits, and its three records.
func startManualMember(t *testing.T) (*script, []Record) {
	s := join(t, startBroker(t), WithAutoCommit(0), WithMaxPollRecords(3))
	s.assign(1, 0)
	s.acceptFetch()
	s.pushRecords()
	return s, must(s.Poll(t.Context()))
}

func TestCommitRecordsCommitsTheNamedRecordsAndNeverLowersTheOffset(t *testing.T) {
	s, records := startManualMember(t)
	for _, named := range [][]Record{{records[1], records[0]}, {records[0]}} {
		committed := inBackground(func() error { return s.CommitRecords(t.Context(), named...) })
		equal(t, s.answerCommit(0), 2)
		equal(t, <-committed, nil)
	}
	s.close(t, t.Context())
	failsWith(t, s.CommitRecords(t.Context(), records[2]), "CLIENT_CLOSED")
}

func TestCommitRecordsIgnoresRecordsOfAnEarlierAssignment(t *testing.T) {
	s, records := startManualMember(t)
	s.assign(2)
	go s.Poll(briefly(t))
	equal(t, len(must(s.session.Recv()).GetHeartbeat().Owned), 0)
	equal(t, s.CommitRecords(t.Context(), records...), nil)
	s.assign(3, 0)
	s.acceptFetch()
	equal(t, s.CommitRecords(t.Context(), records...), nil)
	s.close(t, t.Context())
}

func TestCommitRecordsIgnoresAPartitionThatIsLostDuringTheCommit(t *testing.T) {
	s, records := startManualMember(t)
	committed := inBackground(func() error { return s.CommitRecords(t.Context(), records...) })
	equal(t, len(must(s.session.Recv()).GetCommit().Offsets), 1)
	s.change(func(m *member) { m.sessionEnd = time.Now() })
	s.consumer.wake.ring()
	equal(t, <-committed, nil)
}

func TestCommitRecordsIgnoresAResetByAnOperatorButReportsADenial(t *testing.T) {
	s, records := startManualMember(t)
	commit := func(reason pb.ErrorReason) error {
		committed := inBackground(func() error { return s.CommitRecords(t.Context(), records...) })
		s.answerCommit(reason)
		return <-committed
	}
	equal(t, commit(pb.ErrorReason_ERROR_REASON_INVALID_COMMIT_OFFSET), nil)
	failsWith(t, commit(pb.ErrorReason_ERROR_REASON_PERMISSION_DENIED), "PERMISSION_DENIED")
}

func TestCommitRecordsIgnoresRecordsFromBeforeASeek(t *testing.T) {
	s, records := startManualMember(t)
	equal(t, s.Seek(TopicPartition{"t", 0}, 0), nil)
	equal(t, s.CommitRecords(t.Context(), records...), nil)
	s.close(t, t.Context())
}

func TestCommitRecordsNeedsPolledRecordsAndManualCommits(t *testing.T) {
	s, records := startManualMember(t)
	failsWith(t, s.CommitRecords(t.Context(), Record{Topic: "t"}), "INVALID_REQUEST")
	failsWith(t, startMember(t).CommitRecords(t.Context(), records...), "INVALID_CONFIG")
}

func TestCommitOfMoreOffsetsThanARequestMayHaveIsDivided(t *testing.T) {
	s := join(t, startBroker(t))
	s.change(func(m *member) {
		for n := range commitOffsetsMax + 1 {
			id := partitionID{TopicPartition{"large", n}, "id"}
			m.cursors[id.TopicPartition] = &cursor{partitionID: id, stage: reading, position: position{true, 1, -1}}
		}
	})
	committed := inBackground(func() error { return s.Commit(t.Context()) })
	for _, count := range []int{commitOffsetsMax, 1} {
		request := must(s.session.Recv())
		equal(t, len(request.GetCommit().Offsets), count)
		s.session.Send(&pb.SessionResponse{CorrelationId: request.CorrelationId, Kind: &pb.SessionResponse_CommitResult{
			CommitResult: &pb.SessionCommitResult{Results: slices.Repeat([]*pb.OffsetCommitResult{{}}, count)},
		}})
	}
	equal(t, <-committed, nil)
}
