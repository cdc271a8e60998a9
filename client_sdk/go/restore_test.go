package millstream

import (
	"context"
	"strings"
	"testing"
)

func TestPositionFromBeforeARestoreIsNeverCommitted(t *testing.T) {
	s := startMember(t)
	report := s.broker.restore(t, s.Client)
	equal(t, s.Commit(briefly(t)), context.DeadlineExceeded)
	old := s.session
	report()
	equal(t, len(s.acceptJoin().Owned), 0)
	request, _ := old.Recv()
	equal(t, request, nil)
	err := failsWith(t, s.Commit(t.Context()), "UNKNOWN_MEMBER")
	equal(t, strings.Contains(err.Message, "restored from a backup"), true)
}

func TestBatchInDoubtThatARestoredLogRejectsGetsANewProducerID(t *testing.T) {
	b := startBroker(t)
	c := b.client(t)
	receipt := sendOne(t, c, 0)
	call := <-b.produces
	expectBatch(t, call, 1, 0, 0)("TIMED_OUT")
	answer := expectBatch(t, call, 1, 0, 0)
	report := b.restore(t, c)
	answer("UNKNOWN_PRODUCER")
	expectBatch(t, call, 1, 0, 0) // it is retried while the watch is down
	report()
	call = <-b.produces
	expectBatch(t, call, 1, 0, 0)("UNKNOWN_PRODUCER")
	expectBatch(t, call, 2, 0, 0)("")
	equal(t, must(receipt.Wait(t.Context())), Delivery{0, 0})
}
