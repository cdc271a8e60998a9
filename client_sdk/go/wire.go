package millstream

import (
	"bytes"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"millstream.dev/sdk/go/internal/batch"
	pb "millstream.dev/sdk/go/millstream/v1"
)

// Field numbers on the way from a message to its batches.
const (
	producePartitionsField = 4
	fetchedPartitionsField = 1
	batchesField           = 15
)

// wireCodec is Protobuf, but it leaves batches where they are in memory.
type wireCodec struct{}

func (wireCodec) Name() string { return "proto" }

func (wireCodec) Marshal(message any) (mem.BufferSlice, error) {
	if request, ok := message.(*produceRequest); ok {
		return request.marshal()
	}
	data, err := proto.Marshal(message.(proto.Message))
	return mem.BufferSlice{mem.SliceBuffer(data)}, err
}

func (wireCodec) Unmarshal(buffers mem.BufferSlice, message any) error {
	parts := make([][]byte, len(buffers))
	for i, buffer := range buffers {
		parts[i] = buffer.ReadOnlyData()
	}
	// gRPC reuses its buffers. Unlike Materialize, Join does not clear the memory first.
	data := bytes.Join(parts, nil)
	if response, ok := message.(*fetchResponse); ok {
		return response.unmarshal(data)
	}
	return proto.Unmarshal(data, message.(proto.Message))
}

// produceRequest is encoded by the goroutine of its stream, so that Send never waits for compression.
type produceRequest struct {
	head       *pb.ProduceRequest
	codec      batch.Codec
	partitions []producePartition
	bytes      int
}

type producePartition struct {
	head     *pb.ProducePartition
	producer batch.Producer
	records  *batch.Builder
}

func (r *produceRequest) marshal() (mem.BufferSlice, error) {
	head, err := proto.Marshal(r.head)
	if err != nil {
		return nil, err
	}
	parts := batch.Parts{head}
	for _, p := range r.partitions {
		if head, err = proto.Marshal(p.head); err != nil {
			return nil, err
		}
		partition := batch.Parts{head}.Field(batchesField, p.records.Encode(p.producer, r.codec)...)
		parts = parts.Field(producePartitionsField, partition...)
	}
	buffers := make(mem.BufferSlice, len(parts))
	for i, part := range parts {
		buffers[i] = mem.SliceBuffer(part)
	}
	return buffers, nil
}

type fetchResponse struct{ pushes []*push }

// push is what a broker sent of one partition.
type push struct {
	head    pb.FetchedPartition
	batches [][]byte
	cost    int
}

func (r *fetchResponse) unmarshal(data []byte) error {
	partitions, _, err := batch.Extract(data, fetchedPartitionsField)
	if err != nil {
		return err
	}
	for _, partition := range partitions {
		batches, head, err := batch.Extract(partition, batchesField)
		if err != nil {
			return err
		}
		p := &push{batches: batches}
		if err := proto.Unmarshal(head, &p.head); err != nil {
			return err
		}
		p.cost = int(p.head.CostBytes)
		r.pushes = append(r.pushes, p)
	}
	return nil
}
