// Driver lets the scenarios of all SDKs use this one. tests/sdks/driver.py has the protocol.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"sync"
	"time"

	millstream "millstream.dev/sdk/go"
)

type object = map[string]any

type command struct {
	Op, Topic         string
	Config            map[string]string
	Topics            []string
	Records           []record
	Partition         int
	Offset            int64
	Count             int
	Cancel, Unchecked bool
	TimeoutMs         int  `json:"timeout_ms"`
	CommitOnRevoke    bool `json:"commit_on_revoke"`
}

type record struct {
	Topic       string
	Key, Value  []byte
	Headers     []header
	Partition   *int
	TimestampMs *int64 `json:"timestamp_ms"`
}

type header millstream.Header

func (h *header) UnmarshalJSON(data []byte) error {
	return json.Unmarshal(data, &[]any{&h.Name, &h.Value})
}

type sent struct {
	receipt millstream.Receipt
	err     error
}

type driver struct {
	producer, consumer *millstream.Client
	sent               []sent
	log                warnings
	// Set by begin_read.
	endRead func(cancel bool) (object, error)
}

func main() {
	var d driver
	in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for in.More() {
		var c command
		if err := in.Decode(&c); err != nil {
			log.Fatal(err)
		}
		answer, err := d.run(context.Background(), c)
		if err != nil {
			answer = failure(err)
		}
		if err := out.Encode(answer); err != nil {
			log.Fatal(err)
		}
	}
}

func failure(err error) object {
	var e *millstream.Error
	if !errors.As(err, &e) {
		log.Fatal(err)
	}
	return object{"error": object{
		"reason": e.Reason, "message": e.Message, "retriable": e.Retriable,
		"principal": e.Principal, "operation": e.Operation, "resourceType": e.ResourceType, "resource": e.Resource,
	}}
}

func (d *driver) run(ctx context.Context, c command) (_ object, err error) {
	switch c.Op {
	case "producer":
		d.producer, err = connect(ctx, c.Config, d.log.option())
	case "consumer":
		options := []millstream.Option{millstream.WithTopics(c.Topics...), d.log.option()}
		if c.CommitOnRevoke {
			options = append(options, millstream.OnRevoke(commit))
		}
		d.consumer, err = connect(ctx, c.Config, options...)
	case "send":
		for _, r := range c.Records {
			receipt, err := d.send(ctx, r)
			if !c.Unchecked {
				d.sent = append(d.sent, sent{receipt, err})
			}
		}
	case "flush":
		return d.flush(ctx)
	case "log":
		return object{"lines": d.log.take()}, nil
	case "cancelled_poll":
		if _, err := d.consumer.Poll(cancelled(ctx)); !errors.Is(err, context.Canceled) {
			log.Fatalf("a cancelled Poll returned %v", err)
		}
	case "poll":
		ctx, cancel := context.WithTimeout(ctx, time.Duration(c.TimeoutMs)*time.Millisecond)
		defer cancel()
		return d.poll(ctx)
	case "begin_read":
		d.beginRead(ctx, c.Count)
	case "end_read":
		return d.endRead(c.Cancel)
	case "seek":
		err = d.consumer.Seek(millstream.TopicPartition{Topic: c.Topic, Partition: c.Partition}, c.Offset)
	case "commit":
		err = d.consumer.Commit(ctx)
	case "close":
		for _, client := range []*millstream.Client{d.producer, d.consumer} {
			if client != nil {
				err = errors.Join(err, client.Close(ctx))
			}
		}
		d.sent = nil
	default:
		err = fmt.Errorf("there is no op %q", c.Op)
	}
	return object{}, err
}

func (d *driver) send(ctx context.Context, r record) (millstream.Receipt, error) {
	out := millstream.Record{Topic: r.Topic, Key: r.Key, Value: r.Value}
	for _, h := range r.Headers {
		out.Headers = append(out.Headers, millstream.Header(h))
	}
	if r.TimestampMs != nil {
		out.Timestamp = time.UnixMilli(*r.TimestampMs)
	}
	if r.Partition != nil {
		return d.producer.SendTo(ctx, *r.Partition, out)
	}
	return d.producer.Send(ctx, out)
}

func (d *driver) flush(ctx context.Context) (object, error) {
	_ = d.producer.Flush(cancelled(ctx)) // only ends the linger
	results := []object{}
	for _, s := range d.sent {
		delivery, err := s.receipt.Wait(ctx)
		result := object{"partition": delivery.Partition, "offset": delivery.Offset}
		if err != nil {
			result = failure(cmp.Or(s.err, err))
		} else if delivery.Offset < 0 {
			result["offset"] = nil
		}
		results = append(results, result)
	}
	d.sent = nil
	return object{"results": results}, d.producer.Flush(ctx)
}

func cancelled(ctx context.Context) context.Context {
	ctx, cancel := context.WithCancel(ctx)
	cancel()
	return ctx
}

func commit(ctx context.Context, client *millstream.Client, _ []millstream.TopicPartition) {
	if err := client.Commit(ctx); err != nil {
		log.Fatal(err)
	}
}

func (d *driver) beginRead(ctx context.Context, count int) {
	ctx, stop := context.WithCancel(ctx)
	var reader sync.WaitGroup
	var err error
	polls := []object{}
	reader.Go(func() {
		for count > 0 {
			var polled object
			if polled, err = d.poll(ctx); err != nil {
				return
			}
			polls = append(polls, polled)
			count -= len(polled["records"].([]object))
		}
	})
	d.endRead = func(cancel bool) (object, error) {
		defer stop()
		if cancel {
			stop()
		}
		if reader.Wait(); errors.Is(err, context.Canceled) {
			err = nil
		}
		return object{"polls": polls}, err
	}
}

func (d *driver) poll(ctx context.Context) (object, error) {
	polled, err := d.consumer.Poll(ctx)
	if err != nil && !errors.Is(err, context.DeadlineExceeded) {
		return nil, err
	}
	records, assignment := []object{}, [][]any{}
	for _, r := range polled {
		headers := [][]any{}
		for _, h := range r.Headers {
			headers = append(headers, []any{h.Name, h.Value})
		}
		records = append(records, object{
			"topic": r.Topic, "partition": r.Partition, "offset": r.Offset, "timestamp_ms": r.Timestamp.UnixMilli(),
			"key": r.Key, "value": r.Value, "headers": headers,
		})
	}
	for _, p := range d.consumer.Assignment() {
		assignment = append(assignment, []any{p.Topic, p.Partition})
	}
	return object{"records": records, "assignment": assignment}, nil
}
