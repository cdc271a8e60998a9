// Workers squares the numbers in a topic on several goroutines, until Ctrl-C or a record that is not
// a number. It commits only the records that it has processed.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strconv"
	"sync"
	"syscall"

	millstream "millstream.dev/sdk/go"
)

func main() {
	broker := flag.String("broker", "127.0.0.1:9092", "address of a broker")
	topic := flag.String("topic", "numbers", "topic to read")
	group := flag.String("group", "workers", "group to join")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := consume(ctx, *broker, *topic, *group); !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
}

func consume(ctx context.Context, broker, topic, group string) error {
	client, err := millstream.New(ctx, []string{broker},
		millstream.WithTopics(topic), millstream.WithGroup(group), millstream.WithAutoCommit(0))
	if err != nil {
		return err
	}
	defer client.Close(ctx)

	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var workers sync.WaitGroup
	queues := make([]chan millstream.Record, 4)
	for i := range queues {
		queues[i] = make(chan millstream.Record, 100)
		workers.Go(func() { stop(work(ctx, client, queues[i])) })
	}
	for ctx.Err() == nil {
		records, err := client.Poll(ctx)
		if err != nil {
			stop(err)
		}
		for _, record := range records {
			select {
			case queues[record.Partition%len(queues)] <- record: // keeps each partition in order
			case <-ctx.Done():
			}
		}
	}
	workers.Wait()
	return context.Cause(ctx)
}

func work(ctx context.Context, client *millstream.Client, queue <-chan millstream.Record) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case record := <-queue:
			if ctx.Err() != nil {
				return nil // the loop above may have dropped an earlier record
			}
			if err := process(record); err != nil {
				return err
			}
			if err := client.CommitRecords(context.WithoutCancel(ctx), record); err != nil {
				return err
			}
		}
	}
}

func process(record millstream.Record) error {
	n, err := strconv.Atoi(string(record.Value))
	if err == nil {
		_, err = fmt.Println(n * n)
	}
	return err
}
