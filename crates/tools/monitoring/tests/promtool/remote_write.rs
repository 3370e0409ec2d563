//! Encodes a request of Prometheus' remote write protocol 1.0. Unlike an import of text, it carries the
//! markers with which a scraper ends a series.

use std::collections::BTreeMap;

/// The NaN that marks a series as stale.
const STALE: u64 = 0x7ff0_0000_0000_0002;

/// A series' labels, including `__name__`, and its values by Unix time in seconds. `None` is a stale marker.
pub(crate) type Samples<'a> = (BTreeMap<&'a str, &'a str>, Vec<(i64, Option<f64>)>);

/// Returns the body for `/api/v1/write`.
pub(crate) fn encode(all: &[Samples<'_>]) -> Vec<u8> {
    let mut request = Vec::new();
    for (labels, samples) in all {
        let mut series = Vec::new();
        for (name, value) in labels {
            let label = [field(1, name.as_bytes()), field(2, value.as_bytes())];
            series.extend(field(1, &label.concat()));
        }
        for (time_s, value) in samples {
            let value = value.map_or(STALE, f64::to_bits).to_le_bytes();
            let time_ms = varint(u64::try_from(time_s * 1_000).unwrap());
            // Field 1 has 64 bits, and field 2 is a varint.
            series.extend(field(2, &[&[0x09], &value[..], &[0x10], &time_ms].concat()));
        }
        request.extend(field(1, &series));
    }
    // A Snappy block with one literal, whose length less one follows its tag in four bytes.
    let length = u32::try_from(request.len()).unwrap();
    let literal = [&[63 << 2], &(length - 1).to_le_bytes()[..]].concat();
    [varint(length.into()), literal, request].concat()
}

/// A Protocol Buffers field with a length.
fn field(number: u8, content: &[u8]) -> Vec<u8> {
    let length = varint(content.len() as u64);
    [&[(number << 3) | 2], &length[..], content].concat()
}

fn varint(mut number: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while number >= 0x80 {
        bytes.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    bytes.push(number.to_le_bytes()[0]);
    bytes
}
