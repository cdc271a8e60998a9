// Consume prints a topic as a member of a group until Ctrl-C. The next run continues from there.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"

	millstream "millstream.dev/sdk/go"
)

func main() {
	broker := flag.String("broker", "127.0.0.1:9092", "address of a broker")
	topic := flag.String("topic", "lines", "topic to read")
	group := flag.String("group", "printers", "group to join")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := consume(ctx, *broker, *topic, *group); err != nil {
		log.Fatal(err)
	}
}

func consume(ctx context.Context, broker, topic, group string) error {
	client, err := millstream.New(ctx, []string{broker}, millstream.WithTopics(topic), millstream.WithGroup(group))
	if err != nil {
		return err
	}
	defer client.Close(ctx)
	for {
		records, err := client.Poll(ctx)
		if errors.Is(err, context.Canceled) {
			return client.Commit(context.WithoutCancel(ctx)) // the last records are processed too
		} else if err != nil {
			return err
		}
		for _, record := range records {
			if _, err := fmt.Printf("%s\n", record.Value); err != nil {
				return err // the next run receives these records again
			}
		}
	}
}
