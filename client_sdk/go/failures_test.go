package millstream

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"
)

// failBatch makes the broker reject a batch of three records.
func failBatch(t *testing.T) (*scriptedBroker, *Client, []Receipt) {
	b := startBroker(t)
	c := b.client(t, WithLinger(time.Minute))
	receipts := []Receipt{sendOne(t, c, 0), sendOne(t, c, 0), sendOne(t, c, 0)}
	equal(t, c.Flush(cancelled(t)), context.Canceled)
	expectBatch(t, <-b.produces, 1, 0, 0)("PERMISSION_DENIED")
	return b, c, receipts
}

func TestFlushReportsOnlyTheFailuresThatNoReceiptHasReported(t *testing.T) {
	_, c, receipts := failBatch(t)
	for range 2 {
		failsWith(t, errorOf(receipts[1].Wait(t.Context())), "PERMISSION_DENIED")
	}
	equal(t, c.Flush(cancelled(t)), context.Canceled)
	err := failsWith(t, c.Flush(t.Context()), "PERMISSION_DENIED")
	equal(t, strings.HasPrefix(err.Message, "2 records failed"), true)
	failsWith(t, errorOf(receipts[0].Wait(t.Context())), "PERMISSION_DENIED")
	equal(t, c.Close(t.Context()), nil)
}

func TestCloseSucceedsIfReceiptsHaveReportedAllFailures(t *testing.T) {
	_, c, receipts := failBatch(t)
	for _, receipt := range receipts {
		failsWith(t, errorOf(receipt.Wait(t.Context())), "PERMISSION_DENIED")
	}
	equal(t, c.Close(t.Context()), nil)
}

func TestCloseLogsTheFailureThatItReturns(t *testing.T) {
	b, c, _ := failBatch(t)
	failsWith(t, c.Close(cancelled(t)), "PERMISSION_DENIED")
	equal(t, b.log.count("3 records failed"), 1)
}

func TestCloseWithACancelledContextDeliversBufferedRecords(t *testing.T) {
	b := startBroker(t)
	c := b.client(t, WithLinger(time.Minute))
	sendOne(t, c, 0)
	closed := inBackground(func() error { return c.Close(cancelled(t)) })
	expectBatch(t, <-b.produces, 1, 0, 0)("")
	equal(t, <-closed, nil)
}

func TestFailuresBeyondTheListAreStillCounted(t *testing.T) {
	var f failures
	for range listedFailuresMax + 2 {
		f.add(&outcome{err: newError("TIMED_OUT", "late")}, 1)
	}
	equal(t, len(f.listed), listedFailuresMax)
	for len(f.listed) > 0 {
		f.reported(f.listed[0], 0)
	}
	equal(t, f.summary().Message, "2 records failed; the first: late")
}

type writerFunc func([]byte)

func (f writerFunc) Write(line []byte) (int, error) {
	f(line)
	return len(line), nil
}

func TestLoggerMaySendItsLinesThroughTheClient(t *testing.T) {
	b := startBroker(t)
	var c *Client
	c = b.client(t, WithLogger(slog.New(slog.NewTextHandler(writerFunc(func(line []byte) {
		c.SendTo(t.Context(), 1, Record{Topic: "t", Value: line})
	}), nil))))
	sendOne(t, c, 0)
	call := <-b.produces
	expectBatch(t, call, 1, 0, 0)("PERMISSION_DENIED")
	equal(t, must(call.Recv()).Partitions[0].Partition, 1)
}
