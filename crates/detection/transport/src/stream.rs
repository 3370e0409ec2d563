//! Messages on QUIC streams. Each is preceded by its length as a big-endian `u32`.

use quinn::{RecvStream, SendStream};
use swimlet_protocol::{STREAM_MESSAGE_BYTES_MAX, StreamMessage, decode_stream, encode_stream};

/// Why a sync failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SyncError {
    #[error("too many syncs are in flight")]
    TooMany,
    #[error("timed out")]
    Timeout,
    #[error("the stream failed: {0}")]
    Stream(String),
    #[error("protocol violation by the peer: {0}")]
    Protocol(String),
    #[error("the peer sent a message under another member's identity")]
    Impersonation,
    #[error("the local member did not reply")]
    NoReply,
}

pub(crate) async fn write(send: &mut SendStream, message: &StreamMessage) -> Result<(), SyncError> {
    let bytes = encode_stream(message).map_err(|error| SyncError::Protocol(error.to_string()))?;
    // The encoder limits the length to `STREAM_MESSAGE_BYTES_MAX`.
    let len = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
    send.write_all(&len.to_be_bytes())
        .await
        .map_err(stream_failed)?;
    send.write_all(&bytes).await.map_err(stream_failed)
}

pub(crate) async fn read(receive: &mut RecvStream) -> Result<StreamMessage, SyncError> {
    let mut len = [0; 4];
    receive.read_exact(&mut len).await.map_err(stream_failed)?;
    let len = u32::from_be_bytes(len) as usize;
    if len > STREAM_MESSAGE_BYTES_MAX {
        return Err(SyncError::Protocol(format!(
            "a message of {len} bytes exceeds the limit of {STREAM_MESSAGE_BYTES_MAX}"
        )));
    }
    // Allocate as data arrives, so that a length prefix alone cannot reserve memory.
    let mut bytes = Vec::new();
    while bytes.len() < len {
        match receive.read_chunk(len - bytes.len(), true).await {
            Ok(Some(chunk)) => bytes.extend_from_slice(&chunk.bytes),
            Ok(None) => return Err(SyncError::Protocol("a truncated message".to_owned())),
            Err(error) => return Err(stream_failed(error)),
        }
    }
    decode_stream(&bytes).map_err(|error| SyncError::Protocol(error.to_string()))
}

pub(crate) fn stream_failed(error: impl std::fmt::Display) -> SyncError {
    SyncError::Stream(error.to_string())
}
