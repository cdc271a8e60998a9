package batch

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"sync"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/s2"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
)

// Codec is how a payload is compressed.
type Codec uint32

// The codecs, numbered as in record.proto.
const (
	None Codec = iota
	Gzip
	Snappy
	LZ4
	Zstd
)

// Codecs has the codecs by name.
var Codecs = map[string]Codec{"none": None, "gzip": Gzip, "snappy": Snappy, "lz4": LZ4, "zstd": Zstd}

var (
	errTooLarge = errors.New("the payload is larger than 16 MiB")

	gzipWriters = sync.Pool{New: func() any { return gzip.NewWriter(nil) }}
	lz4Writers  = sync.Pool{New: func() any { return lz4.NewWriter(nil) }}
	zstdEncoder = sync.OnceValues(func() (*zstd.Encoder, error) {
		return zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderCRC(false))
	})
	zstdDecoder = sync.OnceValues(func() (*zstd.Decoder, error) {
		return zstd.NewReader(nil, zstd.WithDecoderMaxMemory(PayloadBytesMax))
	})
)

func compress(codec Codec, data []byte) ([]byte, error) {
	var out bytes.Buffer
	var writer io.WriteCloser
	switch codec {
	case Snappy:
		return s2.EncodeSnappy(nil, data), nil
	case Zstd:
		encoder, err := zstdEncoder()
		if err != nil {
			return nil, err
		}
		return encoder.EncodeAll(data, nil), nil
	case Gzip:
		w := gzipWriters.Get().(*gzip.Writer)
		defer gzipWriters.Put(w)
		w.Reset(&out)
		writer = w
	case LZ4:
		w := lz4Writers.Get().(*lz4.Writer)
		defer lz4Writers.Put(w)
		w.Reset(&out)
		// Every reader allocates a block, which has 4 MiB by default. The batch has a checksum.
		if err := w.Apply(lz4.BlockSizeOption(lz4.Block256Kb), lz4.ChecksumOption(false)); err != nil {
			return nil, err
		}
		writer = w
	}
	_, err := writer.Write(data)
	err = errors.Join(err, writer.Close())
	return out.Bytes(), err
}

func decompress(codec Codec, data []byte) ([]byte, error) {
	switch codec {
	case Snappy:
		if n, err := s2.DecodedLen(data); err != nil || n > PayloadBytesMax {
			return nil, cmp.Or(err, errTooLarge)
		}
		return s2.Decode(nil, data)
	case Zstd:
		decoder, err := zstdDecoder()
		if err != nil {
			return nil, err
		}
		return decoder.DecodeAll(data, nil)
	case Gzip:
		reader, err := gzip.NewReader(bytes.NewReader(data))
		if err != nil {
			return nil, err
		}
		return readBounded(reader, len(data))
	case LZ4:
		return readBounded(lz4.NewReader(bytes.NewReader(data)), len(data))
	}
	return data, nil
}

func readBounded(reader io.Reader, packedBytes int) ([]byte, error) {
	out := bytes.NewBuffer(make([]byte, 0, min(3*packedBytes, PayloadBytesMax)))
	n, err := out.ReadFrom(io.LimitReader(reader, PayloadBytesMax+1))
	if n > PayloadBytesMax {
		return nil, errTooLarge
	}
	return out.Bytes(), err
}
