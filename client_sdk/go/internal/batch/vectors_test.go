package batch

import (
	"bytes"
	"cmp"
	"encoding/json"
	"os"
	"reflect"
	"testing"
)

type vectorHeader Header

func (h *vectorHeader) UnmarshalJSON(data []byte) error {
	return json.Unmarshal(data, &[]any{&h.Name, &h.Value})
}

type vectorRecord struct {
	Key, Value []byte
	Headers    []vectorHeader
	Time       int64 `json:"timestamp_ms"`
}

func (r vectorRecord) headers() (headers []Header) {
	for _, h := range r.Headers {
		headers = append(headers, Header(h))
	}
	return headers
}

type vector struct {
	Name     string
	ID       uint64 `json:"producer_id"`
	Epoch    uint32 `json:"producer_epoch"`
	Sequence uint32 `json:"base_sequence"`
	Records  []vectorRecord
	Payload  []byte
	Batches  map[string][]byte
}

func vectors(t testing.TB) []vector {
	if _, err := os.Stat("../../../python"); err != nil {
		t.Skip("the vectors are in the repository, outside this module")
	}
	var all struct{ Batches []vector }
	data, err := os.ReadFile("../../../vectors.json")
	if err := cmp.Or(err, json.Unmarshal(data, &all)); err != nil {
		t.Fatal(err)
	}
	return all.Batches
}

func (v vector) encode(codec Codec) []byte {
	var b Builder
	for _, r := range v.Records {
		b.Add(r.Key, r.Value, r.headers(), r.Time)
	}
	return bytes.Join(b.Encode(Producer{v.ID, v.Epoch, v.Sequence}, codec), nil)
}

// stored adds the checksum that a broker writes.
func stored(data []byte) []byte {
	le.PutUint32(data[atHeaderCRC:], headerCRC(data))
	return data
}

func TestWritesTheVectorsByteForByte(t *testing.T) {
	for _, v := range vectors(t) {
		if got := v.encode(None); !bytes.Equal(got, v.Batches["none"]) || !bytes.HasSuffix(got, v.Payload) {
			t.Errorf("%s:\n got %x\nwant %x", v.Name, got, v.Batches["none"])
		}
	}
}

func TestReadsTheVectorsAndItsOwnBatchesInEachCodec(t *testing.T) {
	for _, v := range vectors(t) {
		for name, codec := range Codecs {
			for _, data := range [][]byte{v.Batches[name], v.encode(codec)} {
				r, err := Open(stored(data), false)
				if err != nil || r.Count() != len(v.Records) {
					t.Fatalf("%s, %s: %v, %v", v.Name, name, r, err)
				}
				for i, want := range v.Records {
					got := []any{r.Key(i), r.Value(i), r.Headers(i), r.Time(i)}
					if !reflect.DeepEqual(got, []any{want.Key, want.Value, want.headers(), want.Time}) {
						t.Errorf("%s, %s: got %#v, want %#v", v.Name, name, got, want)
					}
				}
			}
		}
	}
}

func TestNoticesEveryChangedOrMissingByte(t *testing.T) {
	data := stored(vectors(t)[0].Batches["none"])
	for i := atHeaderCRC; i < len(data); i++ {
		changed := bytes.Clone(data)
		changed[i] ^= 1
		for _, damaged := range [][]byte{changed, data[:i]} {
			if _, err := Open(damaged, false); err == nil {
				t.Errorf("damage at byte %d was not noticed", i)
			}
		}
	}
}

func FuzzOpenedBatchesCanBeRead(f *testing.F) {
	for _, v := range vectors(f) {
		f.Add(v.Payload, uint8(len(v.Records)))
	}
	f.Fuzz(func(t *testing.T, payload []byte, count uint8) {
		if r, err := Open(around(payload, int(count), 300, 0), false); err == nil {
			for i := range r.Count() {
				_ = []any{r.Key(i), r.Value(i), r.Headers(i), r.Time(i), r.Offset(i)}
			}
		}
	})
}
