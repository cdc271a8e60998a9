package millstream

import (
	"context"
	"crypto/tls"
	"log/slog"
	"time"

	"google.golang.org/grpc/credentials"
)

// Option changes a setting of [New].
type Option func(*settings)

// Start says where to read a partition that has no committed offset.
type Start string

// The places to start at.
const (
	Earliest Start = "earliest" // at the first record of the log
	Latest   Start = "latest"   // after the last one
	Nowhere  Start = "none"     // Poll fails until Seek is called, also if the position is outside the log
)

// Hook is told of partitions that come or go. It runs inside Poll or Close, and may call every
// method of the client but these two.
type Hook func(ctx context.Context, client *Client, partitions []TopicPartition)

// WithClientID names the client in descriptions of its group. The default is "millstream-go".
func WithClientID(id string) Option { return func(s *settings) { s.clientID = id } }

// WithLogger sets where warnings go. The default is [slog.Default].
func WithLogger(logger *slog.Logger) Option { return func(s *settings) { s.logger = logger } }

// WithTLS connects by TLS. Put the client's certificate into the configuration for mutual TLS, or
// let [LoadTLS] do that.
func WithTLS(config *tls.Config) Option {
	return func(s *settings) { s.credentials = credentials.NewTLS(config) }
}

// WithRequestTimeout limits the wait for one answer, for [New] and for a commit. The default is 30 s.
// A request with records gets one more second for each 8 kB that are in flight to its broker.
func WithRequestTimeout(d time.Duration) Option { return func(s *settings) { s.requestTimeout = d } }

// WithCompression sets the codec of batches: "none" (the default), "lz4", "zstd", "gzip" or "snappy".
func WithCompression(codec string) Option { return func(s *settings) { s.compression = codec } }

// WithLinger lets a batch wait this long for more records. The default is 0. While an earlier batch
// of its partition is unanswered, it waits up to 10 ms in any case.
func WithLinger(d time.Duration) Option { return func(s *settings) { s.linger = d } }

// WithBatchBytes sets the size of a full batch before compression. The default is 1 MB.
func WithBatchBytes(n int) Option { return func(s *settings) { s.batchBytes = n } }

// WithMaxRecordBytes limits key, value and headers of a record together. The default is 1 MiB, as
// is that of a topic's max.message.bytes. The maximum is 15 MiB less 1 KiB.
func WithMaxRecordBytes(n int) Option { return func(s *settings) { s.recordBytes = n } }

// WithBufferBytes limits the records that are not acknowledged yet; at the limit Send waits. The
// default is 32 MiB.
func WithBufferBytes(n int) Option { return func(s *settings) { s.bufferBytes = n } }

// WithDeliveryTimeout fails a record that is not acknowledged in this time. The default is 2 minutes.
func WithDeliveryTimeout(d time.Duration) Option { return func(s *settings) { s.deliveryTimeout = d } }

// WithTopics adds topics for Poll to read. They need not exist yet. Without a group the client reads
// all their partitions.
func WithTopics(names ...string) Option {
	return func(s *settings) { s.topics = append(s.topics, names...) }
}

// WithStart sets where to read without a committed offset. The default is [Latest]. Partitions that
// are created later are read from their first record.
func WithStart(start Start) Option { return func(s *settings) { s.start = start } }

// WithFetchBytes limits what one broker may send ahead of Poll. The default is 16 MiB.
func WithFetchBytes(n int) Option { return func(s *settings) { s.fetchBytes = n } }

// WithMaxPollRecords limits the records of one Poll. The default is 500.
func WithMaxPollRecords(n int) Option { return func(s *settings) { s.pollRecords = n } }

// WithGroup joins a consumer group, which shares the partitions and stores offsets.
func WithGroup(id string) Option { return func(s *settings) { s.group = id } }

// WithAutoCommit sets the time between automatic commits; 0 turns them off. The default is 5 s.
// There is also one before partitions are given up. They take records as done once Poll has been
// called again.
func WithAutoCommit(interval time.Duration) Option {
	return func(s *settings) { s.autoCommit = interval }
}

// WithSessionTimeout sets how long a member keeps its partitions without contact to its group. The
// default is 10 s.
func WithSessionTimeout(d time.Duration) Option { return func(s *settings) { s.sessionTimeout = d } }

// WithMaxPollInterval makes a member that does not poll for this long leave its group until it polls
// again. The default is 5 minutes.
func WithMaxPollInterval(d time.Duration) Option { return func(s *settings) { s.pollInterval = d } }

// OnAssigned runs before the first records of new partitions are returned: the place to seek.
func OnAssigned(hook Hook) Option { return func(s *settings) { s.onAssigned = hook } }

// OnRevoke runs before partitions are given up, while no other member has them: the place to finish
// work and commit.
func OnRevoke(hook Hook) Option { return func(s *settings) { s.onRevoke = hook } }

// OnLost runs after partitions were lost with the session. Others may have them already, and it is
// too late to commit.
func OnLost(hook Hook) Option { return func(s *settings) { s.onLost = hook } }
