package millstream

import (
	"cmp"
	"fmt"
	"regexp"
	"time"

	"millstream.dev/sdk/go/internal/batch"
)

// Record is one entry of a topic. A nil key or value is null, which is not the same as empty.
type Record struct {
	Topic string
	// Records with the same key go to the same partition, and so keep their order.
	Key     []byte
	Value   []byte
	Headers []Header
	// Timestamp is stored in milliseconds. Send takes the zero value as now.
	Timestamp time.Time
	// Partition and Offset are set by Poll and ignored by Send.
	Partition int
	Offset    int64

	origin origin
}

// origin tells CommitRecords under which assignment Poll returned a record.
type origin struct {
	cursor                *cursor
	restarts, leaderEpoch uint32
}

// Header has a Name (string), which may repeat within a record, and a Value ([]byte), which may be nil.
type Header = batch.Header

// TopicPartition names a partition.
type TopicPartition struct {
	Topic     string
	Partition int
}

// String returns a name such as "orders-2".
func (p TopicPartition) String() string { return fmt.Sprintf("%s-%d", p.Topic, p.Partition) }

func (p TopicPartition) compare(other TopicPartition) int {
	return cmp.Or(cmp.Compare(p.Topic, other.Topic), cmp.Compare(p.Partition, other.Partition))
}

var topicName = regexp.MustCompile(`^[a-zA-Z0-9._-]{1,249}$`)

func checkTopic(name string) *Error {
	if !topicName.MatchString(name) || name == "." || name == ".." {
		return newError("INVALID_TOPIC_NAME", "%q is not a topic name: use 1 to 249 letters, digits, '.', '_' or '-'", name)
	}
	return nil
}
