// Usage: login ADDRESS USER MECHANISM < SECRET
//
// Produces a record to the topic that is named after the mechanism, and consumes it in a group.
package main

import (
	"context"
	"io"
	"log"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	address, user, name := os.Args[1], os.Args[2], os.Args[3]
	input, err := io.ReadAll(os.Stdin)
	check(err)
	secret := string(input)
	mechanisms := map[string]sasl.Mechanism{
		"PLAIN":         plain.Auth{User: user, Pass: secret}.AsMechanism(),
		"SCRAM-SHA-256": scram.Auth{User: user, Pass: secret}.AsSha256Mechanism(),
		"SCRAM-SHA-512": scram.Auth{User: user, Pass: secret}.AsSha512Mechanism(),
		"OAUTHBEARER":   oauth.Auth{Token: secret}.AsMechanism(),
	}
	client, err := kgo.NewClient(
		kgo.SeedBrokers(address), kgo.SASL(mechanisms[name]), kgo.ConsumeTopics(name), kgo.ConsumerGroup(name))
	check(err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 50*time.Second)
	defer cancel()
	check(client.Ping(ctx))
	check(client.ProduceSync(ctx, &kgo.Record{Topic: name, Value: []byte("line")}).FirstErr())
	fetches := client.PollFetches(ctx)
	check(fetches.Err())
	if records := fetches.Records(); len(records) != 1 || string(records[0].Value) != "line" {
		log.Fatalf("unexpected records: %v", records)
	}
	check(client.CommitUncommittedOffsets(ctx))
}
