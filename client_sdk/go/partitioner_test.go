package millstream

import (
	"encoding/json"
	"os"
	"testing"
	"time"

	pb "millstream.dev/sdk/go/millstream/v1"
)

func TestBurstOfRecordsWithoutKeysIsSpreadOverThePartitions(t *testing.T) {
	c := startBroker(t).client(t, WithLinger(time.Minute))
	var counts [2]int
	for range 400 {
		counts[must(c.Send(t.Context(), Record{Topic: "t", Value: make([]byte, 300)})).outcome.partition]++
	}
	equal(t, min(counts[0], counts[1]) > 150, true)
}

func TestKeysHaveThePartitionsOfTheVectors(t *testing.T) {
	if _, err := os.Stat("../python"); err != nil {
		t.Skip("the vectors are in the repository, outside this module")
	}
	var vectors struct {
		Keys []struct {
			Key        []byte
			Partitions int
			Murmur2    int  `json:"murmur2_partition"`
			CRC32      *int `json:"crc32_partition"`
		}
	}
	equal(t, json.Unmarshal(must(os.ReadFile("../vectors.json")), &vectors), nil)
	equal(t, len(vectors.Keys) > 0, true)
	for _, v := range vectors.Keys {
		if v.CRC32 == nil {
			v.CRC32 = new(anyPartition)
		}
		equal(t, Murmur2.partition(v.Key, v.Partitions), v.Murmur2)
		equal(t, CRC32.partition(v.Key, v.Partitions), *v.CRC32)
	}
	equal(t, Murmur2.partition(nil, 7), anyPartition)
}

// recreateWithHash gives "t" another id and hash, but again two partitions.
func (b *scriptedBroker) recreateWithHash(t *testing.T, c *Client, hash pb.KeyPartitioner) {
	leader := new(uint32(1))
	b.replaceTopic(t, c, &pb.Topic{KeyPartitioner: hash, Partitions: []*pb.Partition{{LeaderId: leader}, {Partition: 1, LeaderId: leader}}})
}

func TestUnknownHashFailsOnlyTheRecordsThatNeedIt(t *testing.T) {
	b := startBroker(t)
	c, keyed := b.client(t), Record{Topic: "t", Key: []byte{}}
	b.recreateWithHash(t, c, 99)
	failsWith(t, errorOf(c.Send(t.Context(), keyed)), "UNSUPPORTED")
	must(c.Send(t.Context(), Record{Topic: "t"}))
	must(c.SendTo(t.Context(), 0, keyed))
}

func TestBatchFailsIfTheRecreatedTopicHasAnotherHash(t *testing.T) {
	b := startBroker(t)
	c := b.client(t, WithLinger(time.Minute))
	receipt := must(c.Send(t.Context(), Record{Topic: "t", Key: []byte("k")}))
	b.recreateWithHash(t, c, pb.KeyPartitioner_KEY_PARTITIONER_MURMUR2)
	failsWith(t, errorOf(receipt.Wait(t.Context())), "UNKNOWN_TOPIC")
}

func TestExplicitPartitionerIgnoresTheHashOfARecreatedTopic(t *testing.T) {
	b := startBroker(t)
	c := b.client(t, WithLinger(time.Minute), WithPartitioner(Murmur2))
	keyed := Record{Topic: "t", Key: []byte("kafka")} // 0xD067CF64, but its CRC-32 is odd
	receipt := must(c.Send(t.Context(), keyed))
	b.recreateWithHash(t, c, 99)
	must(c.Send(t.Context(), keyed))
	go c.Flush(t.Context())
	expectBatch(t, <-b.produces, 1, 0, 0)("")
	equal(t, must(receipt.Wait(t.Context())).Partition, 0)
}
