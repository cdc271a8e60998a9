//go:build unix

// Bench runs one workload of `make bench NAME=throughput` as tools/benchmarks/client.py does for Python. It reads
// the workload as JSON from stdin and prints what it measured.
package main

import (
	"context"
	"encoding/json"
	"log"
	"os"
	"strings"
	"syscall"
	"time"

	millstream "millstream.dev/sdk/go"
)

type workload struct {
	Name, Bootstrap, Topic string
	Records                int
	// The distinct keys and values, and which of them each record has.
	Pool         [][]byte
	Keys, Values []int
}

func main() {
	var w workload
	must(json.NewDecoder(os.Stdin).Decode(&w))
	switch w.Name {
	case "go-produce-receipts":
		produce(context.Background(), w)
	case "go-consume-poll":
		consume(context.Background(), w)
	default:
		log.Fatalf("there is no workload %q", w.Name)
	}
}

func produce(ctx context.Context, w workload) {
	client, err := millstream.New(ctx, strings.Split(w.Bootstrap, ","), millstream.WithLinger(5*time.Millisecond))
	must(err)
	_, err = client.Send(ctx, millstream.Record{Topic: w.Topic, Value: []byte("warm")})
	must(err)
	must(client.Flush(ctx))

	report := measure()
	receipts := make([]millstream.Receipt, w.Records)
	for i := range receipts {
		receipts[i], err = client.Send(ctx, millstream.Record{Topic: w.Topic, Key: w.Pool[w.Keys[i]], Value: w.Pool[w.Values[i]]})
		must(err)
	}
	must(client.Flush(ctx))
	report(w.Records)

	for _, receipt := range receipts {
		_, err := receipt.Wait(ctx)
		must(err)
	}
	must(client.Close(ctx))
}

func consume(ctx context.Context, w workload) {
	// New begins to fetch, so here connecting counts too.
	report := measure()
	client, err := millstream.New(ctx, strings.Split(w.Bootstrap, ","),
		millstream.WithTopics(w.Topic), millstream.WithStart(millstream.Earliest))
	must(err)
	got := 0
	for got < w.Records {
		records, err := client.Poll(ctx)
		must(err)
		got += len(records)
	}
	report(got)
	must(client.Close(ctx))
}

func measure() (report func(records int)) {
	begun, cpu := time.Now(), cpuSeconds()
	return func(records int) {
		must(json.NewEncoder(os.Stdout).Encode(map[string]any{
			"count": records, "seconds": time.Since(begun).Seconds(), "cpu": cpuSeconds() - cpu,
		}))
	}
}

func cpuSeconds() float64 {
	var usage syscall.Rusage
	must(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano()).Seconds()
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
