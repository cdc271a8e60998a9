package batch

import (
	"errors"
	"fmt"
	"hash/crc32"
	"sort"

	"google.golang.org/protobuf/encoding/protowire"
)

// ErrTooNew says that a batch is whole, but needs a later version of this package.
var ErrTooNew = errors.New("the batch has unknown attributes; upgrade the client")

// Reader gives the records of a stored batch. They point into the bytes that were opened, or into
// the decompressed payload.
type Reader struct {
	columns
	// The batch covers the offsets from Base to before End, also those that have no record.
	Base, End    int64
	LeaderEpoch  uint32
	PayloadBytes int
	offsetDeltas numbers
}

// Open checks a batch so thoroughly that reading its records cannot fail. A control batch has no
// records. With appendTime all records have the time of the append.
func Open(data []byte, appendTime bool) (*Reader, error) {
	if len(data) <= headerBytes {
		return nil, errors.New("the batch is truncated")
	}
	if le.Uint32(data[atHeaderCRC:]) != headerCRC(data) ||
		le.Uint32(data[atCRC:]) != crc32.Checksum(data[atAttributes-1:], castagnoli) {
		return nil, errors.New("a checksum of the batch does not match")
	}
	attributes, count := le.Uint32(data[atAttributes:]), le.Uint32(data[atCount:])
	codec := Codec(attributes & codecBits)
	if attributes&^(codecBits|transactionalBit|controlBit) != 0 || codec > Zstd {
		return nil, ErrTooNew
	}
	r := &Reader{Base: int64(le.Uint64(data[atBaseOffset:])), LeaderEpoch: le.Uint32(data[atLeaderEpoch:])}
	r.End = r.Base + int64(le.Uint32(data[atLastDelta:])) + 1
	if attributes&controlBit != 0 || count == 0 {
		return r, nil
	}
	payload, n := protowire.ConsumeBytes(data[headerBytes+1:])
	if headerBytes+1+n != len(data) || count > RecordsMax || int64(count) > r.End-r.Base {
		return nil, errors.New("the sizes in the header of the batch are wrong")
	}
	payload, err := decompress(codec, payload)
	if err != nil {
		return nil, fmt.Errorf("the batch cannot be decompressed: %w", err)
	}
	r.count, r.baseTime, r.PayloadBytes = int(count), int64(le.Uint64(data[atBaseTime:])), len(payload)
	if !r.parse(payload) {
		return nil, errors.New("the columns of the batch do not match its record count")
	}
	if appendTime {
		r.baseTime, r.timeDeltas = int64(le.Uint64(data[atAppendTime:])), nil
	}
	return r, nil
}

func (r *Reader) parse(payload []byte) bool {
	var headers []byte
	names, values := &r.headerNames, &r.headerValues
	perRecord := func(n numbers) bool { return len(n) == 0 || len(n) == 4*r.count }
	return readFields(payload, &r.keys.ends, &r.keys.data, &r.keys.nulls,
		&r.values.ends, &r.values.data, &r.values.nulls, &r.timeDeltas, &headers, &r.offsetDeltas) &&
		readFields(headers, &r.headerEnds, &names.ends, &names.data, &values.ends, &values.data, &values.nulls) &&
		r.keys.valid(r.count) && r.values.valid(r.count) &&
		perRecord(r.timeDeltas) && perRecord(r.offsetDeltas) && validIndexes(r.offsetDeltas, r.End-r.Base) &&
		(len(r.headerEnds) == 0 || validEnds(r.headerEnds, r.count, names.count())) &&
		names.valid(names.count()) && values.valid(names.count())
}

// Offset is the offset of record i.
func (r *Reader) Offset(i int) int64 {
	if len(r.offsetDeltas) == 0 {
		return r.Base + int64(i)
	}
	return r.Base + int64(numberAt(r.offsetDeltas, i))
}

// Index finds the first record at or after an offset. It returns Count if there is none.
func (r *Reader) Index(offset int64) int {
	return sort.Search(r.count, func(i int) bool { return r.Offset(i) >= offset })
}
