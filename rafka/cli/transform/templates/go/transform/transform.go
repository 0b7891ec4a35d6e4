// Package transform exchanges records with the worker that runs this module.
package transform

import (
	"encoding/binary"
	"fmt"
	"time"
	"unsafe"
)

// A Record's slices are valid until the callback returns. A nil key or value is null.
type Record struct {
	Key, Value []byte
	Headers    []RecordHeader
	Timestamp  time.Time // of a record that was read
	Offset     int64     // the same
}

type RecordHeader struct{ Key, Value []byte }

type WriteEvent interface{ Record() Record }

type RecordWriter interface {
	Write(Record, ...WriteOpt) error
}

// A WriteOpt is an option in the form in which the worker reads it.
type WriteOpt []byte

// ToTopic sends a record to another output topic than the first.
func ToTopic(name string) WriteOpt { return put([]byte{1}, []byte(name)) }

// OnRecordWritten calls the function with each record, and never returns.
func OnRecordWritten(handle func(WriteEvent, RecordWriter) error) {
	checkVersion()
	var (
		x                 exchange
		count             int32
		timestamp, offset int64
		ignored           int64
		buffer            []byte
	)
	skip := unsafe.Pointer(&ignored)
	for {
		largest := readBatchHeader(skip, unsafe.Pointer(&count), skip, skip, skip, skip, skip, skip, skip, skip)
		if int(largest) > len(buffer) {
			buffer = make([]byte, largest)
		}
		for ; count > 0; count-- {
			size := readNextRecord(skip, unsafe.Pointer(&timestamp), unsafe.Pointer(&offset), start(buffer), largest)
			x.unread = buffer[:size]
			x.record = Record{Key: x.field(), Value: x.field(), Timestamp: time.UnixMilli(timestamp), Offset: offset}
			for left := x.number(); left > 0; left-- {
				x.record.Headers = append(x.record.Headers, RecordHeader{x.field(), x.field()})
			}
			if err := handle(&x, &x); err != nil {
				panic(err)
			}
		}
	}
}

// An exchange has the record at hand, and a buffer for results.
type exchange struct {
	record      Record
	unread, out []byte
}

func (x *exchange) Record() Record { return x.record }

func (x *exchange) Write(record Record, options ...WriteOpt) error {
	x.out = binary.AppendVarint(put(put(x.out[:0], record.Key), record.Value), int64(len(record.Headers)))
	for _, header := range record.Headers {
		x.out = put(put(x.out, header.Key), header.Value)
	}
	var last WriteOpt
	if len(options) > 0 {
		last = options[len(options)-1]
	}
	if code := writeRecord(start(x.out), int32(len(x.out)), start(last), int32(len(last))); code < 0 {
		return fmt.Errorf("the record was refused with code %d", code)
	}
	return nil
}

func (x *exchange) number() int64 {
	number, size := binary.Varint(x.unread)
	x.unread = x.unread[size:]
	return number
}

func (x *exchange) field() (content []byte) {
	if size := x.number(); size >= 0 {
		content, x.unread = x.unread[:size:size], x.unread[size:]
	}
	return content
}

func put(out, content []byte) []byte {
	if content == nil {
		return binary.AppendVarint(out, -1)
	}
	return append(binary.AppendVarint(out, int64(len(content))), content...)
}

func start(data []byte) unsafe.Pointer { return unsafe.Pointer(unsafe.SliceData(data)) }

//go:wasmimport redpanda_transform check_abi_version_2
func checkVersion()

//go:wasmimport redpanda_transform read_batch_header
func readBatchHeader(_, count, _, _, _, _, _, _, _, _ unsafe.Pointer) int32

//go:wasmimport redpanda_transform read_next_record
func readNextRecord(attributes, timestamp, offset, buffer unsafe.Pointer, room int32) int32

//go:wasmimport redpanda_transform write_record_with_options
func writeRecord(data unsafe.Pointer, size int32, options unsafe.Pointer, optionsSize int32) int32
