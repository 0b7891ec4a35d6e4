package main

import (
	"bytes"
	"errors"
	"unicode/utf8"

	"transforms/__name__/transform"
)

func main() {
	transform.OnRecordWritten(shout)
}

// shout writes each value in upper case, and drops empty ones. An error makes the record a dead letter.
func shout(event transform.WriteEvent, writer transform.RecordWriter) error {
	record := event.Record()
	switch {
	case record.Value == nil:
	case len(record.Value) == 0:
		return nil
	case !utf8.Valid(record.Value):
		return errors.New("the value is not UTF-8")
	default:
		record.Value = bytes.ToUpper(record.Value)
	}
	return writer.Write(record)
}
