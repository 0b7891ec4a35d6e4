package main

import (
	"encoding/binary"
	"hash/crc32"
	"math/rand"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Positions in the header of a record batch.
const (
	batchLengthAt     = 8
	batchLengthEnd    = 12 // a batch's length counts the bytes from here on
	checksumAt        = 17
	checksumEnd       = 21 // a batch's checksum covers the bytes from here on
	lastOffsetDeltaAt = 23
	recordCountAt     = 57
	batchHeaderBytes  = 61
)

// randomBytes returns bytes that cannot be compressed.
func randomBytes(length int, random *rand.Rand) []byte {
	bytes := make([]byte, length)
	random.Read(bytes)
	return bytes
}

// textBytes returns a repeated sentence with noise in it, which can be compressed.
func textBytes(length int, random *rand.Rand) []byte {
	const sentence = "the quick brown fox jumps over the lazy dog "
	bytes := make([]byte, length)
	for i := range bytes {
		bytes[i] = sentence[(i+random.Intn(3))%len(sentence)]
	}
	return bytes
}

// recordBatch encodes an uncompressed batch without a producer id, which a broker accepts any number of times.
func recordBatch(count, valueBytes int) []byte {
	random := rand.New(rand.NewSource(1))
	var records []byte
	for i := range count {
		record := kmsg.Record{OffsetDelta: int32(i), Value: randomBytes(valueBytes, random)}
		record.Length = int32(len(record.AppendTo(nil)) - 1) // the length, still 0, takes one byte
		records = record.AppendTo(records)
	}
	now := time.Now().UnixMilli()
	batch := (&kmsg.RecordBatch{
		PartitionLeaderEpoch: -1,
		Magic:                2,
		LastOffsetDelta:      int32(count - 1),
		FirstTimestamp:       now,
		MaxTimestamp:         now,
		ProducerID:           -1,
		ProducerEpoch:        -1,
		FirstSequence:        -1,
		NumRecords:           int32(count),
		Records:              records,
	}).AppendTo(nil)
	checksum := crc32.Checksum(batch[checksumEnd:], crc32.MakeTable(crc32.Castagnoli))
	binary.BigEndian.PutUint32(batch[batchLengthAt:], uint32(len(batch)-batchLengthEnd))
	binary.BigEndian.PutUint32(batch[checksumAt:], checksum)
	return batch
}

// countRecords reads only the headers of some batches. It ignores an incomplete batch at the end.
func countRecords(batches []byte) (count, nextOffset int64) {
	for len(batches) >= batchHeaderBytes {
		length := batchLengthEnd + int(binary.BigEndian.Uint32(batches[batchLengthAt:]))
		if length > len(batches) {
			break
		}
		baseOffset := int64(binary.BigEndian.Uint64(batches))
		nextOffset = baseOffset + int64(binary.BigEndian.Uint32(batches[lastOffsetDeltaAt:])) + 1
		count += int64(binary.BigEndian.Uint32(batches[recordCountAt:]))
		batches = batches[length:]
	}
	return count, nextOffset
}
