package millstream

import (
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"millstream.dev/sdk/go/internal/batch"
)

const (
	// The largest request that the producer builds. Only a single record may exceed it.
	requestBytesMax = 8 << 20
	// A request needs some bytes around the records.
	batchBytesMax  = requestBytesMax - 1024
	recordBytesMax = 15<<20 - 1024
	groupBytesMax  = 32767
)

// settings are explained by the options that change them.
type settings struct {
	clientID       string
	logger         *slog.Logger
	credentials    credentials.TransportCredentials
	requestTimeout time.Duration
	// Nil for the system's resolver.
	resolver *net.Resolver

	// More than one login is an error.
	logins               []*login
	loginProblem         string
	plaintextCredentials bool

	compression string
	// Empty: that of each topic.
	partitioner                          Partitioner
	linger, deliveryTimeout              time.Duration
	batchBytes, recordBytes, bufferBytes int

	topics                  []string
	start                   Start
	fetchBytes, pollRecords int

	group                                    string
	autoCommit, sessionTimeout, pollInterval time.Duration
	onAssigned, onRevoke, onLost             Hook
}

func defaults() *settings {
	return &settings{
		clientID:        "millstream-go",
		logger:          slog.Default(),
		credentials:     insecure.NewCredentials(),
		requestTimeout:  30 * time.Second,
		compression:     "none",
		deliveryTimeout: 2 * time.Minute,
		batchBytes:      1_000_000, // just fits into what brokers read and push at a time
		recordBytes:     1 << 20,
		bufferBytes:     32 << 20,
		fetchBytes:      16 << 20,
		pollRecords:     500,
		autoCommit:      5 * time.Second,
		sessionTimeout:  10 * time.Second,
		pollInterval:    5 * time.Minute,
	}
}

// startRule returns where to begin reading without a committed offset.
func (s *settings) startRule() Start {
	switch {
	case s.start != "":
		return s.start
	case s.group != "":
		return Earliest
	}
	return Latest
}

func (s *settings) check(addrs []string) *Error {
	_, knownCodec := batch.Codecs[s.compression]
	for _, rule := range []struct {
		holds   bool
		message string
	}{
		{len(addrs) > 0, "New needs the address of at least one broker"},
		{utf8.ValidString(s.clientID), "WithClientID needs valid UTF-8"},
		{s.loginProblem == "", s.loginProblem},
		{len(s.logins) <= 1, "use only one of WithPassword, WithToken and WithTokenCallback"},
		{s.logger != nil, "WithLogger needs a logger"},
		{s.requestTimeout >= time.Millisecond, "WithRequestTimeout needs at least a millisecond"},
		{knownCodec, fmt.Sprintf("WithCompression needs none, lz4, zstd, gzip or snappy, not %q", s.compression)},
		{s.partitioner == "" || s.partitioner == Murmur2 || s.partitioner == CRC32, "WithPartitioner needs Murmur2 or CRC32"},
		{s.linger >= 0, "WithLinger needs a time that is not negative"},
		{s.deliveryTimeout > s.linger, "WithDeliveryTimeout needs a longer time than WithLinger"},
		{s.batchBytes > 0 && s.batchBytes <= batchBytesMax, fmt.Sprint("WithBatchBytes needs 1 to ", batchBytesMax)},
		{s.recordBytes > 0 && s.recordBytes <= recordBytesMax, fmt.Sprint("WithMaxRecordBytes needs 1 to ", recordBytesMax)},
		{s.bufferBytes > 0, "WithBufferBytes needs at least 1"},
		{s.start == "" || s.start == Earliest || s.start == Latest || s.start == Nowhere, "WithStart needs Earliest, Latest or Nowhere"},
		{s.fetchBytes >= 1024, "WithFetchBytes needs at least 1024"},
		{s.pollRecords > 0, "WithMaxPollRecords needs at least 1"},
		{s.group == "" || len(s.topics) > 0, "WithGroup needs WithTopics too"},
		{len(s.group) <= groupBytesMax && utf8.ValidString(s.group), fmt.Sprintf("WithGroup needs at most %d bytes of valid UTF-8", groupBytesMax)},
		{s.autoCommit == 0 || s.autoCommit >= time.Millisecond, "WithAutoCommit needs 0 or at least a millisecond"},
		{s.sessionTimeout >= time.Second, "WithSessionTimeout needs at least a second"},
		{s.pollInterval >= time.Second, "WithMaxPollInterval needs at least a second"},
	} {
		if !rule.holds {
			return newError("INVALID_CONFIG", "%s", rule.message)
		}
	}
	for _, address := range addrs {
		if strings.Contains(address, "@") {
			return newError("INVALID_CONFIG", "an address must not contain credentials: use host:port, and WithPassword or WithToken")
		}
		host, port, _ := net.SplitHostPort(address)
		if number, err := strconv.ParseUint(port, 10, 16); err != nil || number == 0 || host == "" {
			return newError("INVALID_CONFIG", "%q is not an address of the form host:port", address)
		}
	}
	for _, name := range s.topics {
		if err := checkTopic(name); err != nil {
			return err
		}
	}
	return nil
}
