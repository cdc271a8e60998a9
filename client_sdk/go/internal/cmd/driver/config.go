package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	millstream "millstream.dev/sdk/go"
)

var sizes = map[string]func(int) millstream.Option{
	"batch.size":       millstream.WithBatchBytes,
	"buffer.memory":    millstream.WithBufferBytes,
	"max.request.size": millstream.WithMaxRecordBytes,
	"fetch.max.bytes":  millstream.WithFetchBytes,
	"max.poll.records": millstream.WithMaxPollRecords,
}

var times = map[string]func(time.Duration) millstream.Option{
	"linger.ms":               millstream.WithLinger,
	"request.timeout.ms":      millstream.WithRequestTimeout,
	"delivery.timeout.ms":     millstream.WithDeliveryTimeout,
	"session.timeout.ms":      millstream.WithSessionTimeout,
	"max.poll.interval.ms":    millstream.WithMaxPollInterval,
	"auto.commit.interval.ms": millstream.WithAutoCommit,
}

var texts = map[string]func(string) millstream.Option{
	"client.id":         millstream.WithClientID,
	"token":             millstream.WithToken,
	"token.file":        withTokenFile,
	"group.id":          millstream.WithGroup,
	"compression.type":  millstream.WithCompression,
	"partitioner":       func(name string) millstream.Option { return millstream.WithPartitioner(millstream.Partitioner(name)) },
	"auto.offset.reset": func(start string) millstream.Option { return millstream.WithStart(millstream.Start(start)) },
}

func withTokenFile(path string) millstream.Option {
	return millstream.WithTokenCallback(func(context.Context) (string, time.Time, error) {
		token, err := os.ReadFile(path)
		return string(token), time.Time{}, err
	})
}

// connect turns Kafka's keys into options.
func connect(ctx context.Context, config map[string]string, options ...millstream.Option) (*millstream.Client, error) {
	take := func(key string) string {
		defer delete(config, key)
		return config[key]
	}
	addrs := strings.Split(take("bootstrap.servers"), ",")
	if take("enable.auto.commit") == "false" {
		config["auto.commit.interval.ms"] = "0"
	}
	if user := take("username"); user != "" {
		options = append(options, millstream.WithPassword(user, take("password")))
	}
	if take("security.protocol") == "SSL" {
		loaded, err := millstream.LoadTLS(take("ssl.ca.location"), take("ssl.certificate.location"), take("ssl.key.location"))
		if err != nil {
			return nil, err
		}
		options = append(options, millstream.WithTLS(loaded))
	}
	for key, value := range config {
		switch number, err := strconv.Atoi(value); {
		case texts[key] != nil:
			options = append(options, texts[key](value))
		case sizes[key] != nil && err == nil:
			options = append(options, sizes[key](number))
		case times[key] != nil && err == nil:
			options = append(options, times[key](time.Duration(number)*time.Millisecond))
		default:
			return nil, fmt.Errorf("the driver does not take %s=%s", key, value)
		}
	}
	return millstream.New(ctx, addrs, options...)
}
