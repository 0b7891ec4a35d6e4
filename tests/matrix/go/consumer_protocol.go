package main

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// handOver reads topic NAME with two franz-go members of the consumer protocol. Each prints and commits one record.
// The second joins while the first is still there, and then takes over.
func handOver(bootstrap, name string) {
	ctx := context.Background()
	var previous *kgo.Client
	for range 2 {
		member := must(kgo.NewClient(
			kgo.SeedBrokers(bootstrap), kgo.ConsumerGroup(name), kgo.ConsumeTopics(name), kgo.ServerSideBalancer(),
			kgo.DisableAutoCommit(), kgo.FetchMaxWait(100*time.Millisecond),
		))
		for _, epoch := member.GroupMetadata(); epoch <= 0; _, epoch = member.GroupMetadata() {
			time.Sleep(20 * time.Millisecond)
		}
		if previous != nil {
			previous.Close()
		}
		fetches := member.PollRecords(ctx, 1)
		check(fetches.Err())
		fmt.Println(string(fetches.Records()[0].Value))
		check(member.CommitRecords(ctx, fetches.Records()...))
		previous = member
	}
	previous.Close()
}
