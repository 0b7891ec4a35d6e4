//! The two directions of a connection. Each is plain until `COMPRESS` makes it one raw deflate stream.

use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use miniz_oxide::deflate::core::{CompressorOxide, TDEFLFlush, TDEFLStatus, compress_to_output};
use miniz_oxide::inflate::stream::{InflateState, inflate};
use miniz_oxide::{DataFormat, MZError, MZFlush, MZStatus};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};

const PIECE_BYTES: usize = 1 << 16;

/// Inflates only as much as its reader takes.
pub struct Input<R> {
    source: R,
    inflater: Option<Box<InflateState>>,
    /// What has come from the source, and the part of it that is not inflated yet.
    packed: Vec<u8>,
    unread: Range<usize>,
}

impl<R> Input<R> {
    pub fn new(source: R) -> Input<R> {
        Input { source, inflater: None, packed: Vec::new(), unread: 0..0 }
    }

    /// Begins to inflate, with the bytes that the reader has taken too early.
    pub fn inflate(&mut self, ahead: Vec<u8>) {
        self.inflater = Some(InflateState::new_boxed(DataFormat::Raw));
        (self.unread, self.packed) = (0..ahead.len(), ahead);
        self.packed.resize(self.unread.end.max(PIECE_BYTES), 0);
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for Input<R> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Input { source, inflater, packed, unread } = self.get_mut();
        let Some(inflater) = inflater else { return Pin::new(source).poll_read(context, buffer) };
        loop {
            // The inflater may have output left, even without further input.
            let step = inflate(inflater, &packed[unread.clone()], buffer.initialize_unfilled(), MZFlush::None);
            unread.start += step.bytes_consumed;
            buffer.advance(step.bytes_written);
            if step.bytes_written > 0 || buffer.remaining() == 0 {
                return Poll::Ready(Ok(()));
            }
            if !matches!(step.status, Ok(MZStatus::Ok) | Err(MZError::Buf)) || unread.start < unread.end {
                return Poll::Ready(Err(io::Error::other("the compressed stream is damaged, or has ended")));
            }
            let mut piece = ReadBuf::new(packed);
            ready!(Pin::new(&mut *source).poll_read(context, &mut piece))?;
            *unread = 0..piece.filled().len();
            if unread.end == 0 {
                return Poll::Ready(Ok(()));
            }
        }
    }
}

pub struct Output<W> {
    sink: W,
    deflater: Option<Box<CompressorOxide>>,
}

impl<W: AsyncWrite + Unpin> Output<W> {
    pub fn new(sink: W) -> Output<W> {
        Output { sink, deflater: None }
    }

    pub fn deflate(&mut self) {
        self.deflater.insert(Box::default()).set_format_and_level(DataFormat::Raw, 1);
    }

    /// Writes bytes, which may wait for the next flush.
    pub async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        match &mut self.deflater {
            Some(deflater) => self.sink.write_all(&pack(deflater, bytes, TDEFLFlush::None)).await,
            None => self.sink.write_all(bytes).await,
        }
    }

    pub async fn flush(&mut self) -> io::Result<()> {
        if let Some(deflater) = &mut self.deflater {
            self.sink.write_all(&pack(deflater, &[], TDEFLFlush::Sync)).await?;
        }
        self.sink.flush().await
    }
}

fn pack(deflater: &mut CompressorOxide, bytes: &[u8], flush: TDEFLFlush) -> Vec<u8> {
    let mut packed = Vec::new();
    let outcome = compress_to_output(deflater, bytes, flush, |piece| {
        packed.extend_from_slice(piece);
        true
    });
    assert_eq!(outcome, (TDEFLStatus::Okay, bytes.len()), "a deflater fails only if its output does");
    packed
}
