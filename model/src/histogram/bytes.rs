//! The canonical binary encoding of a histogram, used in the log and in blocks.

use super::{Counts, Histogram, ResetHint, Span};
use crate::{Input, varint};

impl Histogram {
    /// Appends the canonical encoding to `out`.
    ///
    /// ```text
    /// flags: u8 (bit 0 float, bits 1-2 reset hint) | schema: zigzag varint | zero_threshold: f64 LE | sum: f64 LE
    /// count, zero: varint or f64 LE
    /// positive spans, negative spans: varint n, n x (zigzag varint offset, varint length)
    /// positive, negative: varint n, then n x (zigzag varint delta from the previous count | f64 LE)
    /// custom values: varint n, n x f64 LE
    /// ```
    pub fn encode(&self, out: &mut Vec<u8>) {
        let float = matches!(self.counts, Counts::Float { .. });
        out.push(u8::from(float) | (self.reset_hint as u8) << 1);
        varint::put(out, varint::zigzag(i64::from(self.schema)));
        out.extend_from_slice(&self.zero_threshold.to_bits().to_le_bytes());
        out.extend_from_slice(&self.sum.to_bits().to_le_bytes());
        let put_floats = |out: &mut Vec<u8>, values: &[f64]| {
            varint::put(out, values.len() as u64);
            values.iter().for_each(|v| out.extend_from_slice(&v.to_bits().to_le_bytes()));
        };
        let put_spans = |out: &mut Vec<u8>, spans: &[Span]| {
            varint::put(out, spans.len() as u64);
            for span in spans {
                varint::put(out, varint::zigzag(i64::from(span.offset)));
                varint::put(out, u64::from(span.length));
            }
        };
        let put_deltas = |out: &mut Vec<u8>, values: &[i64]| {
            varint::put(out, values.len() as u64);
            let mut before = 0i64;
            for &v in values {
                varint::put(out, varint::zigzag(v.wrapping_sub(before)));
                before = v;
            }
        };
        match &self.counts {
            Counts::Integer { count, zero, .. } => {
                varint::put(out, *count);
                varint::put(out, *zero);
            }
            Counts::Float { count, zero, .. } => {
                out.extend_from_slice(&count.to_bits().to_le_bytes());
                out.extend_from_slice(&zero.to_bits().to_le_bytes());
            }
        }
        put_spans(out, &self.positive_spans);
        put_spans(out, &self.negative_spans);
        match &self.counts {
            Counts::Integer { positive, negative, .. } => {
                put_deltas(out, positive);
                put_deltas(out, negative);
            }
            Counts::Float { positive, negative, .. } => {
                put_floats(out, positive);
                put_floats(out, negative);
            }
        }
        put_floats(out, &self.custom_values);
    }

    /// Decodes one histogram from the start of `bytes` and returns it with the remaining bytes, or `None` if it is
    /// malformed. Allocates at most a small multiple of the input size.
    pub fn decode(bytes: &[u8]) -> Option<(Histogram, &[u8])> {
        let mut input = Input(bytes);
        let flags = input.byte()?;
        let float = flags & 1 != 0;
        let reset_hint = ResetHint::from_wire(u64::from(flags >> 1 & 3));
        let schema = i32::try_from(input.signed()?).ok()?;
        let zero_threshold = input.float()?;
        let sum = input.float()?;
        let (mut ints, mut floats) = ((0, 0), (0.0, 0.0));
        if float {
            floats = (input.float()?, input.float()?);
        } else {
            ints = (input.varint()?, input.varint()?);
        }
        let positive_spans = input.list(|i| i.span())?;
        let negative_spans = input.list(|i| i.span())?;
        let counts = if float {
            let (count, zero) = floats;
            Counts::Float {
                count,
                zero,
                positive: input.list(|i| i.float())?,
                negative: input.list(|i| i.float())?,
            }
        } else {
            let (count, zero) = ints;
            Counts::Integer { count, zero, positive: input.deltas()?, negative: input.deltas()? }
        };
        let custom_values = input.list(|i| i.float())?;
        let histogram = Histogram {
            reset_hint,
            schema,
            zero_threshold,
            sum,
            counts,
            positive_spans,
            negative_spans,
            custom_values,
        };
        Some((histogram, input.0))
    }
}

impl Input<'_> {
    fn span(&mut self) -> Option<Span> {
        let offset = i32::try_from(self.signed()?).ok()?;
        Some(Span { offset, length: self.number()? })
    }

    fn deltas(&mut self) -> Option<Vec<i64>> {
        let mut value = 0i64;
        self.list(|i| {
            value = value.wrapping_add(i.signed()?);
            Some(value)
        })
    }

    fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        // Every item takes at least one byte, so the input's length bounds the allocation.
        let len = self.count(self.0.len())?;
        let mut items = Vec::with_capacity(len);
        for _ in 0..len {
            items.push(item(self)?);
        }
        Some(items)
    }
}
