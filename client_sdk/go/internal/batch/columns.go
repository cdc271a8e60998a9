package batch

import (
	"slices"
	"sort"

	"google.golang.org/protobuf/encoding/protowire"
)

// Header is a name with a value, beside the key and the value of a record.
type Header struct {
	Name  string
	Value []byte
}

// numbers is a packed field of fixed32.
type numbers = []byte

func numberAt(n numbers, i int) uint32 { return le.Uint32(n[4*i:]) }

func span(ends numbers, i int) (from, to uint32) {
	if i > 0 {
		from = numberAt(ends, i-1)
	}
	return from, numberAt(ends, i)
}

// validEnds reports whether there are count ends that never go back and arrive at total.
func validEnds(ends numbers, count, total int) bool {
	if len(ends) != 4*count {
		return false
	}
	var last uint32
	for i := range count {
		end := numberAt(ends, i)
		if end < last {
			return false
		}
		last = end
	}
	return int(last) == total
}

// validIndexes reports whether the numbers ascend and stay below limit.
func validIndexes(indexes numbers, limit int64) bool {
	last := int64(-1)
	for i := range len(indexes) / 4 {
		index := int64(numberAt(indexes, i))
		if index <= last {
			return false
		}
		last = index
	}
	return len(indexes)%4 == 0 && last < limit
}

// column holds byte strings, of which some may be null. Without ends all are.
type column struct {
	ends, nulls numbers
	data        []byte
}

func (c *column) count() int { return len(c.ends) / 4 }

func (c *column) add(item []byte) {
	if item == nil {
		c.nulls = le.AppendUint32(c.nulls, uint32(c.count()))
	}
	if len(item) > cap(c.data)-len(c.data) {
		// By itself append grows large slices by a quarter, and so copies them too often.
		c.data = slices.Grow(c.data, len(c.data)+len(item))
	}
	c.data = append(c.data, item...)
	c.ends = le.AppendUint32(c.ends, uint32(len(c.data)))
}

func (c *column) at(i int) []byte {
	if len(c.ends) == 0 {
		return nil
	}
	from, to := span(c.ends, i)
	if from < to {
		return c.data[from:to:to] // an append must not overwrite the next record
	}
	_, null := sort.Find(len(c.nulls)/4, func(n int) int { return i - int(numberAt(c.nulls, n)) })
	if null {
		return nil
	}
	return []byte{}
}

func (c *column) valid(count int) bool {
	return len(c.ends) == 0 || validEnds(c.ends, count, len(c.data)) && validIndexes(c.nulls, int64(count))
}

func (c *column) appendTo(parts Parts, first protowire.Number) Parts {
	return parts.Field(first, c.ends).Field(first+1, c.data).Field(first+2, c.nulls)
}

// columns are the records of a batch.
type columns struct {
	count                     int
	baseTime                  int64
	keys, values              column
	timeDeltas, headerEnds    numbers
	headerNames, headerValues column
}

// Count is the number of records.
func (c *columns) Count() int { return c.count }

// Key is the key of record i.
func (c *columns) Key(i int) []byte { return c.keys.at(i) }

// Value is the value of record i.
func (c *columns) Value(i int) []byte { return c.values.at(i) }

// Time is the timestamp of record i in milliseconds.
func (c *columns) Time(i int) int64 {
	if len(c.timeDeltas) == 0 {
		return c.baseTime
	}
	return c.baseTime + int64(int32(numberAt(c.timeDeltas, i)))
}

// Headers are the headers of record i.
func (c *columns) Headers(i int) []Header {
	if len(c.headerEnds) == 0 {
		return nil
	}
	from, to := span(c.headerEnds, i)
	headers := slices.Grow([]Header(nil), int(to-from))
	for n := int(from); n < int(to); n++ {
		headers = append(headers, Header{string(c.headerNames.at(n)), c.headerValues.at(n)})
	}
	return headers
}
