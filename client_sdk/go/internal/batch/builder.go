package batch

import (
	"bytes"
	"slices"
	"sync"
)

// Builder collects records for one batch. The zero value is empty.
type Builder struct {
	columns
	maxTime     int64
	timesDiffer bool
}

// Smaller buffers are cheap to grow and not worth keeping.
const recycledBytesMin = 16 << 10

var recycled = sync.Pool{New: func() any { return new(Builder) }}

// Size returns the bytes of a record itself, and the most that it adds to a payload.
func Size(key, value []byte, headers []Header) (own, encoded int) {
	own = len(key) + len(value)
	for _, h := range headers {
		own += len(h.Name) + len(h.Value)
	}
	return own, own + 24 + 12*len(headers)
}

// Successor returns an empty builder that is ready for about as much as b holds.
func (b *Builder) Successor() *Builder {
	if len(b.values.data) < recycledBytesMin {
		return new(Builder)
	}
	old := recycled.Get().(*Builder)
	room := func(buffer, like []byte) []byte { return slices.Grow(buffer[:0], len(like)) }
	emptied := func(c, like column) column {
		return column{ends: room(c.ends, like.ends), nulls: room(c.nulls, like.nulls), data: room(c.data, like.data)}
	}
	return &Builder{
		keys:         emptied(old.keys, b.keys),
		values:       emptied(old.values, b.values),
		timeDeltas:   room(old.timeDeltas, b.timeDeltas),
		headerEnds:   room(old.headerEnds, b.headerEnds),
		headerNames:  emptied(old.headerNames, b.headerNames),
		headerValues: emptied(old.headerValues, b.headerValues),
	}
}

// Recycle gives the buffers to later builders. Nothing that Encode returned may be in use.
func (b *Builder) Recycle() {
	if len(b.values.data) >= recycledBytesMin {
		recycled.Put(b)
	}
}

// Takes reports whether a timestamp is near enough to that of the first record.
func (b *Builder) Takes(timeMs int64) bool {
	delta := timeMs - b.baseTime
	return delta == int64(int32(delta))
}

// Add copies a record into the batch.
func (b *Builder) Add(key, value []byte, headers []Header, timeMs int64) {
	if b.count == 0 {
		b.baseTime, b.maxTime = timeMs, timeMs
	}
	b.count++
	b.maxTime = max(b.maxTime, timeMs)
	b.timesDiffer = b.timesDiffer || timeMs != b.baseTime
	b.timeDeltas = le.AppendUint32(b.timeDeltas, uint32(timeMs-b.baseTime))
	b.keys.add(key)
	b.values.add(value)
	for _, h := range headers {
		b.headerNames.add([]byte(h.Name))
		b.headerValues.add(h.Value)
	}
	b.headerEnds = le.AppendUint32(b.headerEnds, uint32(b.headerNames.count()))
}

// Slice returns a builder with a copy of some of the records.
func (b *Builder) Slice(from, to int) *Builder {
	part := new(Builder)
	for i := from; i < to; i++ {
		part.Add(b.Key(i), b.Value(i), b.Headers(i), b.Time(i))
	}
	return part
}

// Encode returns the batch, which may point into the builder's buffers. It changes nothing, so
// several goroutines may call it. A payload that the codec does not shrink stays as it is.
func (b *Builder) Encode(producer Producer, codec Codec) Parts {
	payload := b.payload()
	if codec != None {
		packed, err := compress(codec, bytes.Join(payload, nil))
		if err == nil && len(packed) < payload.Len() {
			payload = Parts{packed}
		} else {
			codec = None
		}
	}
	return append(Parts{b.header(producer, codec, payload)}, payload...)
}

func (b *Builder) payload() Parts {
	parts := make(Parts, 0, 12)
	if len(b.keys.nulls) < len(b.keys.ends) {
		parts = b.keys.appendTo(parts, 1)
	}
	if len(b.values.nulls) < len(b.values.ends) {
		parts = b.values.appendTo(parts, 4)
	}
	if b.timesDiffer {
		parts = parts.Field(7, b.timeDeltas)
	}
	if b.headerNames.count() > 0 {
		names := Parts{}.Field(1, b.headerEnds).Field(2, b.headerNames.ends).Field(3, b.headerNames.data)
		parts = parts.Field(8, b.headerValues.appendTo(names, 4)...)
	}
	return parts
}
