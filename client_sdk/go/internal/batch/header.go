// Package batch encodes and decodes record batches as record.proto lays them out. It works on the
// bytes, because generated messages would copy every record once more.
package batch

import (
	"encoding/binary"
	"hash/crc32"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
)

// Limits of one batch.
const (
	RecordsMax      = 1 << 20
	PayloadBytesMax = 16 << 20
)

// Where the values of the header stand. Each has its tag in the byte before.
const (
	atHeaderCRC     = 1
	atSyncedEnd     = 6
	atBaseOffset    = 15
	atLeaderEpoch   = 24
	atAppendTime    = 29
	atCRC           = 38
	atAttributes    = 43
	atLastDelta     = 48
	atCount         = 53
	atBaseTime      = 58
	atMaxTime       = 67
	atProducerID    = 76
	atProducerEpoch = 85
	atSequence      = 90
	headerBytes     = 94
)

// Bits of the attributes.
const (
	codecBits        = 7
	transactionalBit = 1 << 4
	controlBit       = 1 << 5
)

var (
	le          = binary.LittleEndian
	castagnoli  = crc32.MakeTable(crc32.Castagnoli)
	emptyHeader = func() (header []byte) {
		for i, width := range []int{4, 8, 8, 4, 8, 4, 4, 4, 4, 8, 8, 8, 4, 4} {
			kind := protowire.Fixed32Type
			if width == 8 {
				kind = protowire.Fixed64Type
			}
			header = protowire.AppendTag(header, protowire.Number(i+1), kind)
			header = append(header, make([]byte, width)...)
		}
		return protowire.AppendTag(header, 15, protowire.BytesType)
	}()
)

// Producer is what lets a broker recognize a batch that is sent again.
type Producer struct {
	ID              uint64
	Epoch, Sequence uint32
}

func (b *Builder) header(producer Producer, codec Codec, payload Parts) []byte {
	h := protowire.AppendVarint(slices.Clone(emptyHeader), uint64(payload.Len()))
	le.PutUint32(h[atAttributes:], uint32(codec))
	le.PutUint32(h[atLastDelta:], uint32(b.count-1))
	le.PutUint32(h[atCount:], uint32(b.count))
	le.PutUint64(h[atBaseTime:], uint64(b.baseTime))
	le.PutUint64(h[atMaxTime:], uint64(b.maxTime))
	le.PutUint64(h[atProducerID:], producer.ID)
	le.PutUint32(h[atProducerEpoch:], producer.Epoch)
	le.PutUint32(h[atSequence:], producer.Sequence)
	crc := crc32.Checksum(h[atAttributes-1:], castagnoli)
	for _, part := range payload {
		crc = crc32.Update(crc, castagnoli, part)
	}
	le.PutUint32(h[atCRC:], crc)
	return h
}

func headerCRC(data []byte) uint32 {
	return crc32.Checksum(data[atSyncedEnd-1:atAttributes-1], castagnoli)
}
