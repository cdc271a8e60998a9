// Produce sends each line of stdin as a record.
package main

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"log"
	"os"

	millstream "millstream.dev/sdk/go"
)

func main() {
	broker := flag.String("broker", "127.0.0.1:9092", "address of a broker")
	topic := flag.String("topic", "lines", "topic to send to")
	flag.Parse()
	if err := produce(context.Background(), *broker, *topic); err != nil {
		log.Fatal(err)
	}
}

func produce(ctx context.Context, broker, topic string) error {
	client, err := millstream.New(ctx, []string{broker}, millstream.WithCompression("lz4"))
	if err != nil {
		return err
	}
	lines := bufio.NewScanner(os.Stdin)
	for err == nil && lines.Scan() {
		// Send copies the line, so the scanner may use its buffer again.
		_, err = client.Send(ctx, millstream.Record{Topic: topic, Value: lines.Bytes()})
	}
	// Close waits for the acknowledgements, and returns an error if a record failed.
	return errors.Join(err, lines.Err(), client.Close(ctx))
}
