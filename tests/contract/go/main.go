// Reads one partition from its start with kafka-go or franz-go, and prints the offset of each message.
//
// Usage: reader LIBRARY SERVERS TOPIC PARTITION LAST_OFFSET
//
// After LAST_OFFSET it reads on for a moment, so that it also prints what it should not have got.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	fetchWait = 50 * time.Millisecond
	afterLast = 10 * fetchWait
	limit     = time.Minute
)

type source struct {
	servers   []string
	topic     string
	partition int
}

func withKafkaGo(ctx context.Context, from source, handle func(int64)) error {
	reader := kafka.NewReader(kafka.ReaderConfig{
		Brokers: from.servers, Topic: from.topic, Partition: from.partition, MaxWait: fetchWait,
	})
	defer reader.Close()
	for {
		message, err := reader.ReadMessage(ctx)
		if err != nil {
			return err
		}
		handle(message.Offset)
	}
}

func withFranzGo(ctx context.Context, from source, handle func(int64)) error {
	start := map[int32]kgo.Offset{int32(from.partition): kgo.NewOffset().AtStart()}
	client, err := kgo.NewClient(
		kgo.SeedBrokers(from.servers...),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{from.topic: start}),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.FetchMaxWait(fetchWait),
	)
	if err != nil {
		return err
	}
	defer client.Close()
	for {
		fetches := client.PollFetches(ctx)
		for record := range fetches.RecordsAll() {
			handle(record.Offset)
		}
		if err := fetches.Err(); err != nil {
			return err
		}
	}
}

func number(text string) int {
	value, err := strconv.Atoi(text)
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	libraries := map[string]func(context.Context, source, func(int64)) error{
		"kafka-go": withKafkaGo,
		"franz-go": withFranzGo,
	}
	if len(os.Args) != 6 || libraries[os.Args[1]] == nil {
		log.Fatal("usage: reader kafka-go|franz-go SERVERS TOPIC PARTITION LAST_OFFSET")
	}
	from := source{strings.Split(os.Args[2], ","), os.Args[3], number(os.Args[4])}
	lastOffset := int64(number(os.Args[5]))

	ctx, stop := context.WithTimeout(context.Background(), limit)
	defer stop()
	err := libraries[os.Args[1]](ctx, from, func(offset int64) {
		fmt.Println(offset)
		if offset >= lastOffset {
			time.AfterFunc(afterLast, stop)
		}
	})
	if !errors.Is(err, context.Canceled) {
		log.Fatalf("the reader has not reached offset %d: %v", lastOffset, err)
	}
}
