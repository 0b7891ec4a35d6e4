package main

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// copyExactlyOnce copies topic NAME to NAME-copies with franz-go, up to the value "last". It aborts every third transaction.
func copyExactlyOnce(bootstrap, name string) {
	ctx := context.Background()
	session := must(kgo.NewGroupTransactSession(
		kgo.SeedBrokers(bootstrap), kgo.TransactionalID(name), kgo.ConsumerGroup(name), kgo.ConsumeTopics(name),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(100*time.Millisecond),
	))
	defer session.Close()
	for round, done := 0, false; !done; round++ {
		fetches := session.PollRecords(ctx, 5)
		check(fetches.Err())
		check(session.Begin())
		last := ""
		for _, one := range fetches.Records() {
			check(session.ProduceSync(ctx, &kgo.Record{Topic: name + "-copies", Value: one.Value}).FirstErr())
			last = string(one.Value)
		}
		done = must(session.End(ctx, kgo.TransactionEndTry(round%3 != 1))) && last == "last"
	}
}
