use redpanda_transform_sdk::{on_record_written, BorrowedRecord, RecordWriter, WriteEvent};
use std::error::Error;

fn main() {
    on_record_written(transform);
}

/// Writes each value in upper case, and drops empty ones. An error makes the record a dead letter.
fn transform(event: WriteEvent, writer: &mut RecordWriter) -> Result<(), Box<dyn Error>> {
    let record = event.record;
    let value = match record.value() {
        None => None,
        Some([]) => return Ok(()),
        Some(bytes) => Some(std::str::from_utf8(bytes)?.to_uppercase()),
    };
    let bytes = value.as_ref().map(String::as_bytes);
    writer.write(BorrowedRecord::new_with_headers(record.key(), bytes, record.headers().to_vec()))?;
    Ok(())
}
