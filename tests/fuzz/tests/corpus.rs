//! Replays the fuzz corpus, which includes every input that once caused a failure.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::path::Path;

use swimlet_fuzz::TARGETS;

/// Decodes a line that `tests/fuzz/pack` wrote.
fn unescape(line: &str) -> Vec<u8> {
    let mut pieces = line.split("\\x");
    let mut bytes = pieces.next().unwrap().as_bytes().to_vec();
    for piece in pieces {
        let (hex, literal) = piece.split_at(2);
        bytes.push(u8::from_str_radix(hex, 16).unwrap());
        bytes.extend(literal.bytes());
    }
    bytes
}

#[test]
fn escapes_are_decoded_once() {
    assert_eq!(unescape(r"\x00a b\x5cx41\xff"), b"\0a b\\x41\xff");
}

/// Guards every decoder of untrusted input.
#[test]
fn every_input_of_the_corpus_is_survived() {
    for (name, target) in TARGETS {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("corpus/{name}.txt"));
        let corpus = std::fs::read_to_string(&path).unwrap();
        assert!(!corpus.is_empty(), "{} is empty", path.display());
        for (number, line) in (1..).zip(corpus.lines()) {
            let bytes = unescape(line);
            let survived = std::panic::catch_unwind(|| target(&bytes));
            assert!(survived.is_ok(), "{}:{number} panics", path.display());
        }
    }
}
