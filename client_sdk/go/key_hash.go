package millstream

import (
	"cmp"
	"encoding/binary"
	"hash/crc32"

	pb "millstream.dev/sdk/go/millstream/v1"
)

// Partitioner selects the hash that maps keys to partitions.
type Partitioner string

// The values of [Partitioner]. They have librdkafka's names.
const (
	// Murmur2 is the hash of Kafka's Java client. Only a record with a nil key may go to any partition.
	Murmur2 Partitioner = "murmur2_random"
	// CRC32 is the hash of librdkafka. A record with a nil or empty key may go to any partition.
	CRC32 Partitioner = "consistent_random"
)

var topicPartitioners = map[pb.KeyPartitioner]Partitioner{
	pb.KeyPartitioner_KEY_PARTITIONER_UNSPECIFIED: CRC32,
	pb.KeyPartitioner_KEY_PARTITIONER_CRC32:       CRC32,
	pb.KeyPartitioner_KEY_PARTITIONER_MURMUR2:     Murmur2,
}

// partitionerOf returns "" if the topic has a hash that this version does not know.
func (s *settings) partitionerOf(topic *pb.Topic) Partitioner {
	return cmp.Or(s.partitioner, topicPartitioners[topic.KeyPartitioner])
}

// partition returns anyPartition for a key that is not hashed.
func (p Partitioner) partition(key []byte, count int) int {
	switch {
	case p == Murmur2 && key != nil:
		return int(murmur2(key) & 0x7fffffff % uint32(count))
	case p == CRC32 && len(key) > 0:
		return int(crc32.ChecksumIEEE(key) % uint32(count))
	}
	return anyPartition
}

// murmur2 is Austin Appleby's 32-bit MurmurHash2, with the seed of Kafka's Utils.murmur2.
func murmur2(data []byte) uint32 {
	const seed, m = 0x9747b28c, 0x5bd1e995
	h := seed ^ uint32(len(data))
	for ; len(data) >= 4; data = data[4:] {
		k := binary.LittleEndian.Uint32(data) * m
		h = h*m ^ (k^k>>24)*m
	}
	if len(data) > 0 {
		for i, b := range data {
			h ^= uint32(b) << (8 * i)
		}
		h *= m
	}
	h = (h ^ h>>13) * m
	return h ^ h>>15
}
