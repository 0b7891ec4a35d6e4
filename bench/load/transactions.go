package main

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// transactionalProducer is a producer that commits a transaction every -commit-interval. Records wait in its queue
// during a commit, so that one producer's commit does not hold up the other producers.
type transactionalProducer struct {
	client  *kgo.Client
	queue   chan func()
	flushes chan chan struct{}
	isOpen  bool // whether a transaction has begun
}

func newTransactionalProducer(index int) *transactionalProducer {
	id := kgo.TransactionalID(fmt.Sprintf("writer-%d-of-%s", index, *topic))
	producer := &transactionalProducer{
		client:  newProducer(kgo.StickyKeyPartitioner(nil), id),
		queue:   make(chan func(), maxBufferedRecords),
		flushes: make(chan chan struct{}),
	}
	// Independent producers do not commit at the same moment, which would let their commits share a sync.
	time.AfterFunc(*commitInterval*time.Duration(index)/time.Duration(*connections), producer.run)
	return producer
}

func (p *transactionalProducer) Produce(ctx context.Context, record *kgo.Record, done func(*kgo.Record, error)) {
	p.queue <- func() {
		if !p.isOpen {
			check(p.client.BeginTransaction())
			p.isOpen = true
		}
		p.client.Produce(ctx, record, done)
	}
}

// Flush returns when all records so far are committed.
func (p *transactionalProducer) Flush(context.Context) error {
	committed := make(chan struct{})
	p.flushes <- committed
	<-committed
	return nil
}

func (p *transactionalProducer) Close() {
	p.client.Close()
}

func (p *transactionalProducer) run() {
	ticks := time.Tick(*commitInterval)
	for {
		select {
		case produce := <-p.queue:
			produce()
		case <-ticks:
			p.commit()
		case committed := <-p.flushes:
			p.commit()
			close(committed)
		}
	}
}

// commit includes the queued records, so that commits which outlast the interval cannot starve the queue.
func (p *transactionalProducer) commit() {
	for range len(p.queue) {
		produce := <-p.queue
		produce()
	}
	if p.isOpen {
		check(p.client.Flush(context.Background()))
		check(p.client.EndTransaction(context.Background(), kgo.TryCommit))
		p.isOpen = false
	}
}
