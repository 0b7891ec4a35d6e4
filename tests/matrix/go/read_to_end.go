package main

import (
	"context"
	"errors"
	"io"
	"strings"
	"time"

	"github.com/segmentio/kafka-go"
)

// readToEnd reads partition 0 of each BOOTSTRAP/TOPIC with kafka-go, and prints the values and the remaining lag.
// It uses the connection that a Reader is built on, because a Reader does not tell when it has passed a gap.
func readToEnd(targets []string) {
	for _, target := range targets {
		bootstrap, topic, _ := strings.Cut(target, "/")
		conn := must(kafka.DialLeader(context.Background(), "tcp", bootstrap, topic, 0))
		end := must(conn.ReadLastOffset())
		position := must(conn.Seek(0, kafka.SeekStart))
		values := []string{}
		for deadline := time.Now().Add(patience); position < end && time.Now().Before(deadline); position, _ = conn.Offset() {
			batch := conn.ReadBatchWith(kafka.ReadBatchConfig{MinBytes: 1, MaxBytes: 1 << 20, MaxWait: time.Second})
			message, err := batch.ReadMessage()
			for ; err == nil; message, err = batch.ReadMessage() {
				values = append(values, string(message.Value))
			}
			check(batch.Close())
			if !errors.Is(err, io.EOF) {
				panic(err)
			}
		}
		check(conn.Close())
		tell(target, map[string]any{"values": values, "lag": end - position})
	}
}
