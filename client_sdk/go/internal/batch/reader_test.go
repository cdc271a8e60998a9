package batch

import (
	"hash/crc32"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	pb "millstream.dev/sdk/go/millstream/v1"
)

// around makes a stored batch at offset 100.
func around(payload []byte, count int, lastDelta, attributes uint32) []byte {
	b := Builder{count: count}
	data := append(b.header(Producer{}, Codec(attributes), Parts{payload}), payload...)
	le.PutUint64(data[atBaseOffset:], 100)
	le.PutUint64(data[atAppendTime:], 777)
	le.PutUint32(data[atLastDelta:], lastDelta)
	le.PutUint32(data[atCRC:], crc32.Checksum(data[atAttributes-1:], castagnoli))
	return stored(data)
}

func TestCompactedBatchKeepsItsOffsets(t *testing.T) {
	payload, _ := proto.Marshal(&pb.Records{OffsetDeltas: []uint32{2, 5}, TimestampDeltasMs: []int32{0, 9}})
	r, err := Open(around(payload, 2, 9, 0), true)
	if err != nil || r.Offset(1) != 105 || r.End != 110 || r.Index(103) != 1 || r.Index(106) != 2 || r.Time(1) != 777 {
		t.Fatal(r, err)
	}
}

func TestControlAndEmptiedBatchesOnlyUseUpOffsets(t *testing.T) {
	for _, data := range [][]byte{around([]byte("mark"), 1, 4, controlBit), around(nil, 0, 4, uint32(LZ4))} {
		if r, err := Open(data, false); err != nil || r.Count() != 0 || r.End != 105 {
			t.Error(r, err)
		}
	}
}

func TestUnknownAttributesAreNotSkipped(t *testing.T) {
	for _, attributes := range []uint32{5, 1 << 3, controlBit | 1<<9} {
		if _, err := Open(around(nil, 1, 0, attributes), false); err != ErrTooNew {
			t.Error(attributes, err)
		}
	}
}

func TestColumnsMustFit(t *testing.T) {
	for _, records := range []*pb.Records{
		{ValueEnds: []uint32{1}, Values: []byte("a")},
		{ValueEnds: []uint32{2, 1}, Values: []byte("a")},
		{KeyEnds: []uint32{1, 2}, Keys: []byte("a")},
		{OffsetDeltas: []uint32{1, 1}},
		{OffsetDeltas: []uint32{1, 2}},
		{Headers: &pb.HeaderColumns{RecordEnds: []uint32{0, 1}}},
	} {
		payload, _ := proto.Marshal(records)
		if _, err := Open(around(payload, 2, 1, 0), false); err == nil {
			t.Error("took", records)
		}
	}
}

func TestDecompressionIsBounded(t *testing.T) {
	for codec := Gzip; codec <= Zstd; codec++ {
		for _, size := range []int{PayloadBytesMax, PayloadBytesMax + 1} {
			packed, _ := compress(codec, make([]byte, size))
			if _, err := decompress(codec, packed); (err == nil) != (size == PayloadBytesMax) {
				t.Error(codec, size, err)
			}
		}
	}
}

func TestFramesMayFollowOneAnother(t *testing.T) {
	for _, codec := range []Codec{Gzip, LZ4} {
		frame, _ := compress(codec, []byte("abc"))
		if got, err := decompress(codec, slices.Concat(frame, frame)); string(got) != "abcabc" {
			t.Error(codec, got, err)
		}
	}
}
