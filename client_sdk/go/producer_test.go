package millstream

import (
	"context"
	"fmt"
	"testing"
	"time"

	pb "millstream.dev/sdk/go/millstream/v1"
)

func sendOne(t *testing.T, c *Client, partition int) Receipt {
	return must(c.SendTo(t.Context(), partition, Record{Topic: "t", Value: []byte("v")}))
}

// expectBatch checks the next request. The answer puts the records at the offset of their sequence.
func expectBatch(t *testing.T, call produceCall, id uint64, laterEpochs, sequence uint32) (answer func(reason string)) {
	t.Helper()
	request := must(call.Recv())
	p := request.Partitions[0]
	b := p.Batches[0]
	equal(t, fmt.Sprint(*b.ProducerId, *b.ProducerEpoch, *b.BaseSequence), fmt.Sprint(id, epochMax-1+laterEpochs, sequence))
	return func(reason string) {
		result := &pb.ProduceResult{
			CorrelationId: request.CorrelationId, TopicId: p.TopicId, Partition: p.Partition,
			Error: pb.ErrorReason(pb.ErrorReason_value["ERROR_REASON_"+reason]), Indeterminate: reason == "TIMED_OUT",
		}
		if reason == "" {
			result.BaseOffset = new(uint64(sequence))
		}
		call.Send(&pb.ProduceResponse{Results: []*pb.ProduceResult{result}})
	}
}

func TestFiveBatchesAreInFlightAndAreRepeatedInOrder(t *testing.T) {
	b := startBroker(t)
	c := b.client(t, WithBatchBytes(1))
	for range 7 {
		sendOne(t, c, 0)
	}
	call := <-b.produces
	expectBatch(t, call, 1, 0, 0)("NOT_LEADER")
	for n := range uint32(4) {
		expectBatch(t, call, 1, 0, n+1)("OUT_OF_ORDER_SEQUENCE")
	}
	for n := range uint32(7) {
		expectBatch(t, call, 1, 0, n)("")
	}
	equal(t, c.Flush(t.Context()), nil)
}

func TestNewEpochWaitsForABatchThatMayBeStored(t *testing.T) {
	b := startBroker(t)
	c := b.client(t)
	unsure := sendOne(t, c, 0)
	call := <-b.produces
	answer := expectBatch(t, call, 1, 0, 0)
	sendOne(t, c, 1)
	expectBatch(t, call, 1, 0, 0)("UNKNOWN_PRODUCER")
	answer("TIMED_OUT")
	expectBatch(t, call, 1, 0, 0)("DUPLICATE_SEQUENCE")
	equal(t, must(unsure.Wait(t.Context())), Delivery{0, -1})
	expectBatch(t, call, 1, 1, 0)("UNKNOWN_PRODUCER")
	expectBatch(t, call, 2, 0, 0)("") // the epochs are used up
	equal(t, c.Flush(t.Context()), nil)
}

func TestBatchThatMayBeStoredNeverGetsAnotherEpoch(t *testing.T) {
	b := startBroker(t)
	receipt := sendOne(t, b.client(t), 0)
	call := <-b.produces
	expectBatch(t, call, 1, 0, 0)("TIMED_OUT")
	expectBatch(t, call, 1, 0, 0)("UNKNOWN_PRODUCER")
	equal(t, failsWith(t, errorOf(receipt.Wait(t.Context())), "UNKNOWN_PRODUCER").Indeterminate, true)
}

func TestRecordWithABadSizeOrTimestampFailsAlone(t *testing.T) {
	for _, reason := range []string{"RECORD_TOO_LARGE", "INVALID_REQUEST"} {
		b := startBroker(t)
		c := b.client(t, WithLinger(time.Minute))
		bad, second, third := sendOne(t, c, 0), sendOne(t, c, 0), sendOne(t, c, 0)
		flushed := inBackground(func() error { return c.Flush(t.Context()) })
		call := <-b.produces
		expectBatch(t, call, 1, 0, 0)(reason)
		expectBatch(t, call, 1, 0, 0)(reason)
		expectBatch(t, call, 1, 0, 1)("OUT_OF_ORDER_SEQUENCE")
		expectBatch(t, call, 1, 1, 0)("")
		failsWith(t, <-flushed, reason)
		failsWith(t, errorOf(bad.Wait(t.Context())), reason)
		equal(t, must(second.Wait(t.Context())).Offset, 0)
		equal(t, must(third.Wait(t.Context())).Offset, 1)
		equal(t, c.Flush(t.Context()), nil)
	}
}

func TestRejectedBatchPrecedesLaterRecordsInARecreatedTopic(t *testing.T) {
	b := startBroker(t)
	c := b.client(t)
	first := sendOne(t, c, 0)
	call := <-b.produces
	answer := expectBatch(t, call, 1, 0, 0)
	b.recreateTopic(t, c)
	second := sendOne(t, c, 0)
	answer("UNKNOWN_TOPIC")
	expectBatch(t, call, 1, 1, 0)("")
	expectBatch(t, call, 1, 1, 1)("")
	equal(t, must(first.Wait(t.Context())).Offset, 0)
	equal(t, must(second.Wait(t.Context())).Offset, 1)
}

func TestSequencesBeginAgainInARecreatedTopic(t *testing.T) {
	b := startBroker(t)
	c := b.client(t)
	sendOne(t, c, 0)
	call := <-b.produces
	expectBatch(t, call, 1, 0, 0)("")
	equal(t, c.Flush(t.Context()), nil)
	b.recreateTopic(t, c)
	must(c.Send(t.Context(), Record{Topic: "t"}))
	expectBatch(t, call, 1, 0, 0)("")
	equal(t, c.Flush(t.Context()), nil)
}

func TestBatchThatADeletedTopicMayHaveStoredIsNotSentToItsSuccessor(t *testing.T) {
	b := startBroker(t)
	c := b.client(t)
	receipt := sendOne(t, c, 0)
	answer := expectBatch(t, <-b.produces, 1, 0, 0)
	b.recreateTopic(t, c)
	answer("TIMED_OUT")
	equal(t, failsWith(t, errorOf(receipt.Wait(t.Context())), "UNKNOWN_TOPIC").Indeterminate, true)
}

func TestBatchFailsIfItsKeysMoveInTheRecreatedTopic(t *testing.T) {
	b := startBroker(t)
	c := b.client(t, WithLinger(time.Minute))
	receipt := must(c.Send(t.Context(), Record{Topic: "t", Key: []byte("4")})) // partition 0 of 2
	b.recreateTopic(t, c)
	equal(t, failsWith(t, errorOf(receipt.Wait(t.Context())), "UNKNOWN_TOPIC").Indeterminate, false)
}

func TestBatchFailsIfTheRecreatedTopicLacksItsPartition(t *testing.T) {
	b := startBroker(t)
	c := b.client(t, WithLinger(time.Minute))
	receipt := sendOne(t, c, 1)
	b.recreateTopic(t, c)
	failsWith(t, errorOf(receipt.Wait(t.Context())), "UNKNOWN_PARTITION")
}

func TestSendWaitsForRoomAndCloseFailsTheRest(t *testing.T) {
	b := startBroker(t)
	c := b.client(t, WithBufferBytes(30))
	sendOne(t, c, 0)
	equal(t, errorOf(c.Send(briefly(t), Record{Topic: "t"})), context.DeadlineExceeded)
	call := <-b.produces
	expectBatch(t, call, 1, 0, 0)("")
	receipt := sendOne(t, c, 0)
	expectBatch(t, call, 1, 0, 1)
	failsWith(t, c.Close(briefly(t)), "CLIENT_CLOSED")
	equal(t, failsWith(t, errorOf(receipt.Wait(t.Context())), "CLIENT_CLOSED").Indeterminate, true)
	failsWith(t, errorOf(c.Send(t.Context(), Record{Topic: "t"})), "CLIENT_CLOSED")
}

func TestDeliveryTimesOut(t *testing.T) {
	c := startBroker(t).client(t, WithDeliveryTimeout(100*time.Millisecond))
	failsWith(t, errorOf(sendOne(t, c, 0).Wait(t.Context())), "TIMED_OUT")
	sendOne(t, c, 0)
	failsWith(t, c.Flush(t.Context()), "TIMED_OUT")
}

func TestSequencesWrap(t *testing.T) { equal(t, sequenceAfter(1<<31-2, 5), 3) }
