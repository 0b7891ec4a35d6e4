package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// bankClient is franz-go behind the calls of tests/nemesis/clients.py, apart from those for a group's offsets.
type bankClient struct {
	name               string
	timeout            time.Duration
	options            []kgo.Opt
	producer, consumer *kgo.Client
}

// serveBank answers calls until its input ends. The login is empty, or a CA file, a user and a password.
func serveBank(seeds []string, name, timeoutMs string, login []string) {
	bank := bankClient{name: name, timeout: must(time.ParseDuration(timeoutMs + "ms"))}
	bank.options = []kgo.Opt{
		kgo.SeedBrokers(seeds...), kgo.DialTimeout(5 * time.Second), kgo.RequestTimeoutOverhead(2 * time.Second),
		kgo.ProduceRequestTimeout(3 * time.Second), kgo.MetadataMinAge(500 * time.Millisecond),
	}
	if len(login) > 0 {
		authorities := x509.NewCertPool()
		authorities.AppendCertsFromPEM(must(os.ReadFile(login[0])))
		bank.options = append(bank.options, kgo.DialTLSConfig(&tls.Config{RootCAs: authorities}),
			kgo.SASL(scram.Auth{User: login[1], Pass: login[2]}.AsSha512Mechanism()))
	}
	fmt.Println("ready")
	calls, answers := json.NewDecoder(input), json.NewEncoder(os.Stdout)
	for calls.More() {
		var name string
		var rows [][]any
		check(calls.Decode(&[]any{&name, &rows}))
		if result, err := bank.call(name, rows); err != nil {
			check(answers.Encode(map[string]any{"error": err.Error()}))
		} else {
			check(answers.Encode(map[string]any{"result": result}))
		}
	}
}

func (bank *bankClient) call(name string, rows [][]any) (any, error) {
	ctx, cancel := context.WithTimeout(context.Background(), bank.timeout)
	defer cancel()
	switch name {
	case "open":
		bank.producer = bank.replace(bank.producer, kgo.TransactionalID(bank.name),
			kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(time.Millisecond))
		_, _, err := bank.producer.ProducerID(ctx)
		return nil, err
	case "send":
		return bank.send(ctx, rows)
	case "commit":
		return nil, bank.producer.EndTransaction(ctx, kgo.TryCommit)
	case "abort":
		if err := bank.producer.AbortBufferedRecords(ctx); err != nil {
			return nil, err
		}
		return nil, bank.producer.EndTransaction(ctx, kgo.TryAbort)
	case "assign":
		bank.assign(rows)
		return nil, nil
	case "poll":
		return bank.poll()
	}
	panic("unknown call " + name)
}

func (bank *bankClient) replace(old *kgo.Client, options ...kgo.Opt) *kgo.Client {
	if old != nil {
		old.Close()
	}
	return must(kgo.NewClient(append(options, bank.options...)...))
}

func (bank *bankClient) send(ctx context.Context, rows [][]any) ([]int64, error) {
	if err := bank.producer.BeginTransaction(); err != nil {
		return nil, err
	}
	offsets, failures := make([]int64, len(rows)), make([]error, len(rows))
	for index, row := range rows {
		entry := &kgo.Record{Topic: row[0].(string), Partition: int32(row[1].(float64)), Value: []byte(row[2].(string))}
		bank.producer.Produce(context.Background(), entry, func(stored *kgo.Record, err error) {
			offsets[index], failures[index] = stored.Offset, err
		})
	}
	if err := bank.producer.Flush(ctx); err != nil {
		return nil, err
	}
	return offsets, errors.Join(failures...)
}

func (bank *bankClient) assign(rows [][]any) {
	starts := map[string]map[int32]kgo.Offset{}
	for _, row := range rows {
		topic := row[0].(string)
		if starts[topic] == nil {
			starts[topic] = map[int32]kgo.Offset{}
		}
		starts[topic][int32(row[1].(float64))] = kgo.NewOffset().At(int64(row[2].(float64)))
	}
	bank.consumer = bank.replace(bank.consumer, kgo.ConsumePartitions(starts), kgo.FetchMaxWait(100*time.Millisecond),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.ConsumeResetOffset(kgo.NoResetOffset()))
}

func (bank *bankClient) poll() ([][]any, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	fetches := bank.consumer.PollRecords(ctx, 500)
	if err := fetches.Err(); err != nil && !errors.Is(err, context.DeadlineExceeded) {
		return nil, err
	}
	rows := [][]any{}
	for _, entry := range fetches.Records() {
		rows = append(rows, []any{entry.Topic, entry.Partition, entry.Offset, string(entry.Value)})
	}
	return rows, nil
}
