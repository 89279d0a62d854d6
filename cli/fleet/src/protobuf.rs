//! Protobuf fields from encoded parts. Reusing encoded labels makes a request far cheaper than building its message.

/// Returns a length-delimited field.
pub fn field(number: u8, parts: &[&[u8]]) -> Vec<u8> {
    let mut out = Vec::new();
    put_field(&mut out, number, parts);
    out
}

/// Returns the field `labels` of a remote write series.
pub(crate) fn label(name: &str, value: &str) -> Vec<u8> {
    field(1, &[&field(1, &[name.as_bytes()]), &field(2, &[value.as_bytes()])])
}

#[inline]
pub(crate) fn put_field(out: &mut Vec<u8>, number: u8, parts: &[&[u8]]) {
    out.push(number << 3 | 2);
    put_varint(out, parts.iter().map(|part| part.len() as u64).sum());
    parts.iter().for_each(|part| out.extend_from_slice(part));
}

pub(crate) fn put_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}
