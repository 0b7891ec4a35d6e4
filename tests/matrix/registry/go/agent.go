package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/confluentinc/confluent-kafka-go/v2/kafka"
)

// serveCommands is the agent for Confluent's Go client. tests/matrix/aged/agents.py describes the protocol.
func serveCommands(bootstrap string) {
	producer := must(kafka.NewProducer(&kafka.ConfigMap{"bootstrap.servers": bootstrap, "enable.idempotence": true}))
	stops := map[string]context.CancelFunc{}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		id := words[1]
		switch words[0] {
		case "read":
			ctx, stop := context.WithCancel(context.Background())
			stops[id] = stop
			go func() { finish(id, read(ctx, bootstrap, id, words[2], words[3], words[4], words[5])) }()
		case "stop":
			stops[id]()
		case "send":
			go func() { finish(id, send(producer, words[2], words[3:])) }()
		}
	}
}

func finish(id string, err error) {
	if err == nil {
		fmt.Println(id, "done")
	} else {
		fmt.Printf("%s error %q\n", id, err)
	}
}

func read(ctx context.Context, bootstrap, id, topic, offset, isolation, fetchBytes string) error {
	consumer := must(kafka.NewConsumer(&kafka.ConfigMap{
		"bootstrap.servers": bootstrap, "group.id": "unused", "enable.auto.commit": false, "auto.offset.reset": "error",
		"isolation.level": isolation, "max.partition.fetch.bytes": fetchBytes,
	}))
	defer consumer.Close()
	start := kafka.TopicPartition{Topic: &topic, Offset: kafka.Offset(must(strconv.Atoi(offset)))}
	must(0, consumer.Assign([]kafka.TopicPartition{start}))
	for ctx.Err() == nil {
		switch event := consumer.Poll(100).(type) {
		case *kafka.Message:
			label := event.Value[:min(8, len(event.Value))]
			fmt.Printf("%s record %d %x %x %d\n", id, event.TopicPartition.Offset, event.Key, label, len(event.Value))
		case kafka.Error:
			return event
		}
	}
	return nil
}

func send(producer *kafka.Producer, topic string, pairs []string) (err error) {
	reports := make(chan kafka.Event, len(pairs))
	for _, pair := range pairs {
		key, value, _ := strings.Cut(pair, "=")
		message := &kafka.Message{TopicPartition: kafka.TopicPartition{Topic: &topic, Partition: kafka.PartitionAny}, Value: []byte(value)}
		if key != "" {
			message.Key = []byte(key)
		}
		if err := producer.Produce(message, reports); err != nil {
			return err
		}
	}
	for range pairs {
		if report := (<-reports).(*kafka.Message); report.TopicPartition.Error != nil {
			err = report.TopicPartition.Error
		}
	}
	return err
}
