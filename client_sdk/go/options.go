package millstream

import (
	"context"
	"crypto/tls"
	"log/slog"
	"time"

	"google.golang.org/grpc/credentials"
)

// Option configures a client that is created with [New].
type Option func(*settings)

// Start selects where to begin reading a partition that has no committed offset.
type Start string

// The values of [Start].
const (
	Earliest Start = "earliest" // at the first record of the log
	Latest   Start = "latest"   // after the last one
	Nowhere  Start = "none"     // Poll fails until Seek is called, also if the position is outside the log
)

// Hook is a rebalance callback. It runs inside Poll or Close, and may call any method of the client
// except these two. In a hook, [Client.Commit] commits only the processed records.
type Hook func(ctx context.Context, client *Client, partitions []TopicPartition)

// WithClientID sets the client id, which appears in group descriptions. The default is
// "millstream-go".
func WithClientID(id string) Option { return func(s *settings) { s.clientID = id } }

// WithLogger sets the logger for warnings. The default is [slog.Default].
func WithLogger(logger *slog.Logger) Option { return func(s *settings) { s.logger = logger } }

// WithTLS enables TLS. For mutual TLS, add the client's certificate to the configuration, or use
// [LoadTLS].
func WithTLS(config *tls.Config) Option {
	return func(s *settings) { s.credentials = credentials.NewTLS(config) }
}

// WithRequestTimeout sets the timeout for one response, for [New] and for a commit. The default is
// 30 s. A produce request gets one extra second for each 8 kB in flight to its broker.
func WithRequestTimeout(d time.Duration) Option { return func(s *settings) { s.requestTimeout = d } }

// WithCompression sets the codec of batches: "none" (the default), "lz4", "zstd", "gzip" or "snappy".
func WithCompression(codec string) Option { return func(s *settings) { s.compression = codec } }

// WithPartitioner sets the hash of keys for all topics. By default, each topic's key.partitioner
// setting selects it, so that all producers agree.
func WithPartitioner(p Partitioner) Option { return func(s *settings) { s.partitioner = p } }

// WithLinger sets how long a batch waits for more records. The default is 0. While an earlier batch
// of its partition is in flight, a batch waits up to 10 ms regardless of this setting.
func WithLinger(d time.Duration) Option { return func(s *settings) { s.linger = d } }

// WithBatchBytes sets the size of a full batch before compression. The default is 1 MB.
func WithBatchBytes(n int) Option { return func(s *settings) { s.batchBytes = n } }

// WithMaxRecordBytes limits the combined size of a record's key, value and headers. The default is
// 1 MiB, like a topic's max.message.bytes. The maximum is 15 MiB minus 1 KiB.
func WithMaxRecordBytes(n int) Option { return func(s *settings) { s.recordBytes = n } }

// WithBufferBytes limits the total size of unacknowledged records. Send blocks while the buffer is
// full. The default is 32 MiB.
func WithBufferBytes(n int) Option { return func(s *settings) { s.bufferBytes = n } }

// WithDeliveryTimeout fails a record that is not acknowledged in this time. The default is 2 minutes.
func WithDeliveryTimeout(d time.Duration) Option { return func(s *settings) { s.deliveryTimeout = d } }

// WithTopics adds topics for Poll to read. They do not have to exist yet. Without a group, the
// client reads all their partitions.
func WithTopics(names ...string) Option {
	return func(s *settings) { s.topics = append(s.topics, names...) }
}

// WithStart sets where to begin reading without a committed offset. The default is [Earliest] in a
// group, and [Latest] without one. In a group, Latest applies only to the first start: the client
// commits that position before it returns records, even if automatic commits are off.
//
// Partitions that are created later are read from their first record. If the records at a position
// were deleted, the client logs a warning and continues at the log start offset, except with [Nowhere].
func WithStart(start Start) Option { return func(s *settings) { s.start = start } }

// WithFetchBytes limits the bytes that are prefetched from one broker. The default is 16 MiB.
func WithFetchBytes(n int) Option { return func(s *settings) { s.fetchBytes = n } }

// WithMaxPollRecords limits the number of records that one Poll returns. The default is 500.
func WithMaxPollRecords(n int) Option { return func(s *settings) { s.pollRecords = n } }

// WithGroup joins a consumer group, which shares the partitions and stores offsets.
func WithGroup(id string) Option { return func(s *settings) { s.group = id } }

// WithAutoCommit sets the interval between automatic commits. The default is 5 s, and 0 disables
// them. The client also commits before partitions are revoked. Automatic commits include the
// records of a Poll only after the next Poll has begun.
func WithAutoCommit(interval time.Duration) Option {
	return func(s *settings) { s.autoCommit = interval }
}

// WithSessionTimeout sets how long a member keeps its partitions without reaching the group
// coordinator. The default is 10 s.
func WithSessionTimeout(d time.Duration) Option { return func(s *settings) { s.sessionTimeout = d } }

// WithMaxPollInterval sets the longest time allowed between calls of Poll. A member that exceeds it
// makes an automatic commit, and leaves its group until it polls again. The default is 5 minutes.
func WithMaxPollInterval(d time.Duration) Option { return func(s *settings) { s.pollInterval = d } }

// OnAssigned sets a hook that runs before the first records of newly assigned partitions are
// returned. Use it to seek.
func OnAssigned(hook Hook) Option { return func(s *settings) { s.onAssigned = hook } }

// OnRevoke sets a hook that runs before partitions are revoked, while this member still owns them.
// Use it to finish processing and commit. Close runs it too.
func OnRevoke(hook Hook) Option { return func(s *settings) { s.onRevoke = hook } }

// OnLost sets a hook that runs after partitions were lost because the session expired. Other
// members may already own them, so it is too late to commit.
func OnLost(hook Hook) Option { return func(s *settings) { s.onLost = hook } }
