package millstream

import (
	"testing"
	"time"
)

func TestBurstOfRecordsWithoutKeysIsSpreadOverThePartitions(t *testing.T) {
	c := startBroker(t).client(t, WithLinger(time.Minute))
	var counts [2]int
	for range 400 {
		counts[must(c.Send(t.Context(), Record{Topic: "t", Value: make([]byte, 300)})).outcome.partition]++
	}
	equal(t, min(counts[0], counts[1]) > 150, true)
}
