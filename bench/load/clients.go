package main

import (
	"fmt"
	"log"
	"math/rand"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const maxBufferedRecords = 100_000

var codecs = map[string]kgo.CompressionCodec{
	"none":   kgo.NoCompression(),
	"gzip":   kgo.GzipCompression(),
	"snappy": kgo.SnappyCompression(),
	"lz4":    kgo.Lz4Compression(),
	"zstd":   kgo.ZstdCompression(),
}

// runApplication measures producers of keyed records, and consumer groups that read them and commit their offsets.
func runApplication() report {
	ensureTopic()
	load := newPacedLoad(keyedRecords(), *groups)
	for consumer := range *groups * *members {
		load.consumeWith(newConsumer(
			kgo.ConsumerGroup(fmt.Sprintf("readers-%d-of-%s", consumer / *members, *topic)),
			kgo.Balancers(kgo.RangeBalancer()),
			kgo.HeartbeatInterval(500*time.Millisecond),
			kgo.FetchMaxWait(500*time.Millisecond),
		))
	}
	for index := range *connections {
		if *commitInterval > 0 {
			load.producers = append(load.producers, newTransactionalProducer(index))
		} else {
			load.producers = append(load.producers, newProducer(kgo.StickyKeyPartitioner(nil)))
		}
	}
	defer load.close()
	load.warmUp(time.Second) // returns when the group has formed and caught up
	load.warmUp(time.Second)
	return load.measure()
}

// runLatency measures one producer of records without keys, and one consumer without a group.
func runLatency() report {
	ensureTopic()
	load := newPacedLoad(func() *kgo.Record { return kgo.SliceRecord(emptyValue()) }, 1)
	load.consumeWith(newConsumer())
	load.producers = append(load.producers, newProducer(kgo.RoundRobinPartitioner()))
	defer load.close()
	load.warmUp(2 * time.Second)
	return load.measure()
}

// keyedRecords returns a source of records with a million different keys. Their values are compressible only if the
// producers compress.
func keyedRecords() func() *kgo.Record {
	const distinctValues = 1 << 20
	random, generate := rand.New(rand.NewSource(1)), textBytes
	if *compression == "none" {
		generate = randomBytes
	}
	pool := generate(distinctValues+*valueBytes, random) // copying from here is cheaper than generating each value
	return func() *kgo.Record {
		value := emptyValue()
		copy(value[dueTimeBytes:], pool[random.Intn(distinctValues):])
		return &kgo.Record{Key: fmt.Appendf(nil, "user-%d", random.Intn(1_000_000)), Value: value}
	}
}

func emptyValue() []byte {
	return make([]byte, max(*valueBytes, dueTimeBytes))
}

// newProducer returns an idempotent producer with acks=all.
func newProducer(partitioner kgo.Partitioner, options ...kgo.Opt) *kgo.Client {
	codec, isKnown := codecs[*compression]
	if !isKnown {
		log.Fatal("-compression must be none, gzip, snappy, lz4 or zstd")
	}
	return must(kgo.NewClient(append(options,
		kgo.SeedBrokers(bootstrapAddresses()...),
		kgo.DialTLSConfig(tlsConfig()),
		kgo.DefaultProduceTopic(*topic),
		kgo.RecordPartitioner(partitioner),
		kgo.ProducerBatchMaxBytes(int32(*batchBytes)),
		kgo.ProducerLinger(*linger),
		kgo.ProducerBatchCompression(codec),
		kgo.MaxBufferedRecords(maxBufferedRecords),
	)...))
}

func newConsumer(options ...kgo.Opt) *kgo.Client {
	if *commitInterval > 0 {
		options = append(options, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	}
	if !*sessions {
		options = append(options, kgo.DisableFetchSessions())
	}
	return must(kgo.NewClient(append(options,
		kgo.SeedBrokers(bootstrapAddresses()...),
		kgo.DialTLSConfig(tlsConfig()),
		kgo.ConsumeTopics(*topic),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
	)...))
}
