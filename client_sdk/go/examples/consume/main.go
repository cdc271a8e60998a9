// Consume prints a topic as a member of a group until Ctrl-C. The next run goes on from there.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"

	millstream "millstream.dev/sdk/go"
)

func main() {
	broker := flag.String("broker", "127.0.0.1:9092", "address of a broker")
	topic := flag.String("topic", "lines", "topic to read")
	group := flag.String("group", "printers", "group to join")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := consume(ctx, *broker, *topic, *group); err != nil {
		log.Fatal(err)
	}
}

func consume(ctx context.Context, broker, topic, group string) error {
	client, err := millstream.New(ctx, []string{broker},
		millstream.WithTopics(topic),
		millstream.WithGroup(group),
		millstream.WithStart(millstream.Earliest),
		millstream.OnRevoke(func(_ context.Context, _ *millstream.Client, partitions []millstream.TopicPartition) {
			log.Println("giving up", partitions)
		}))
	if err != nil {
		return err
	}
	for err == nil {
		var records []millstream.Record
		records, err = client.Poll(ctx)
		for _, record := range records {
			fmt.Printf("%d@%d %s\n", record.Partition, record.Offset, record.Value)
		}
	}
	if errors.Is(err, context.Canceled) {
		err = nil
	}
	// The last commit needs a context that has not ended.
	return errors.Join(err, client.Close(context.Background()))
}
