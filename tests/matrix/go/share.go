package main

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"
)

// shareTwice releases each of three records once and then accepts it, and prints every delivery.
func shareTwice(bootstrap, name string) {
	cl := must(kgo.NewClient(kgo.SeedBrokers(bootstrap), kgo.ShareGroup(name), kgo.ConsumeTopics(name)))
	defer cl.Close()
	for accepted := 0; accepted < 3; {
		fetches := cl.PollFetches(context.Background())
		check(fetches.Err())
		for _, one := range fetches.Records() {
			fmt.Printf("%s:%d\n", one.Value, one.DeliveryCount())
			if one.DeliveryCount() == 1 {
				one.Ack(kgo.AckRelease)
			} else {
				one.Ack(kgo.AckAccept)
				accepted++
			}
		}
		check(cl.FlushAcks(context.Background()))
	}
}
