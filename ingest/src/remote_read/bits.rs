//! A bit writer and the two encodings used in Prometheus chunks: variable-width integers and XOR floats.

use model::varint;

/// A bit stream writer. Each byte is filled from its most significant bit.
#[derive(Debug, Default)]
pub struct Bits {
    bytes: Vec<u8>,
    /// Number of unused bits in the last byte.
    free: u32,
}

impl Bits {
    /// Returns the written bytes, with the last byte padded with zeros.
    pub fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }

    /// Appends the lowest `count` bits of `value`.
    pub fn put(&mut self, value: u64, count: u32) {
        let mut left = count;
        while left > 0 {
            if self.free == 0 {
                self.bytes.push(0);
                self.free = 8;
            }
            let now = left.min(self.free);
            let part = (value >> (left - now)) as u8 & (0xff >> (8 - now));
            *self.bytes.last_mut().expect("BUG: there is no byte with room in it") |=
                part << (self.free - now);
            self.free -= now;
            left -= now;
        }
    }

    /// Appends the 64 raw bits of a float.
    pub fn put_float(&mut self, value: f64) {
        self.put(value.to_bits(), 64);
    }

    /// Appends a protobuf-style varint.
    pub fn put_varint(&mut self, value: u64) {
        let mut bytes = Vec::with_capacity(10);
        varint::put(&mut bytes, value);
        bytes.iter().for_each(|&byte| self.put(byte.into(), 8));
    }

    /// Appends a signed integer in the first bit width of `sizes` that fits. The n-th width is prefixed by n one bits
    /// and, except for the last width, a zero bit. The value 0 is a single zero bit.
    pub fn put_sized(&mut self, value: i64, sizes: &[u32]) {
        // Unlike two's complement, the range has one more positive value than negative values.
        let fits = |&bits: &u32| bits == 64 || (1 - (1 << (bits - 1))..=1 << (bits - 1)).contains(&value);
        self.put_in(value as u64, sizes, fits);
    }

    fn put_in(&mut self, value: u64, sizes: &[u32], fits: impl Fn(&u32) -> bool) {
        if value == 0 {
            return self.put(0, 1);
        }
        let index = sizes.iter().position(fits).expect("BUG: the last size does not hold everything");
        let ones = index as u32 + 1;
        self.put((1 << ones) - 1, ones);
        if index + 1 < sizes.len() {
            self.put(0, 1);
        }
        self.put(value, sizes[index]);
    }

    /// Appends a signed integer in the encoding of histogram chunks.
    pub fn put_int(&mut self, value: i64) {
        self.put_sized(value, &INTEGERS);
    }

    /// Appends an unsigned integer in the encoding of histogram chunks.
    pub fn put_uint(&mut self, value: u64) {
        self.put_in(value, &INTEGERS, |&bits| bits == 64 || value < 1 << bits);
    }
}

/// The bit widths of integers in histogram chunks.
const INTEGERS: [u32; 8] = [3, 6, 9, 12, 18, 25, 56, 64];

/// An XOR encoder for a sequence of floats: each value is stored as its XOR with the previous value.
#[derive(Clone, Copy, Debug)]
pub struct XorEncoder {
    before: u64,
    /// Leading and trailing zero counts of the last XOR that was written with an explicit window.
    place: Option<(u32, u32)>,
}

impl XorEncoder {
    /// Creates an encoder for the values after `first`, which the caller writes uncompressed.
    pub fn after(first: f64) -> XorEncoder {
        XorEncoder { before: first.to_bits(), place: None }
    }

    /// Appends the next value.
    pub fn put(&mut self, out: &mut Bits, value: f64) {
        let difference = value.to_bits() ^ self.before;
        self.before = value.to_bits();
        if difference == 0 {
            return out.put(0, 1);
        }
        // The leading zero count is stored in five bits.
        let (leading, trailing) = (difference.leading_zeros().min(31), difference.trailing_zeros());
        match self.place {
            Some((front, behind)) if leading >= front && trailing >= behind => {
                out.put(0b10, 2);
                out.put(difference >> behind, 64 - front - behind);
            }
            _ => {
                self.place = Some((leading, trailing));
                let count = 64 - leading - trailing;
                out.put(0b11, 2);
                out.put(leading.into(), 5);
                // A length of 64 is written as 0, which is unambiguous because the length is never 0.
                out.put(count.into(), 6);
                out.put(difference >> trailing, count);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(write: impl FnOnce(&mut Bits)) -> String {
        let mut bits = Bits::default();
        write(&mut bits);
        let free = bits.free as usize;
        let mut text: String = bits.into_bytes().iter().map(|byte| format!("{byte:08b}")).collect();
        text.truncate(text.len() - free);
        text
    }

    #[test]
    fn numbers_take_the_first_size_that_holds_them() {
        let int = |value| written(|bits| bits.put_int(value));
        assert_eq!(int(0), "0");
        assert_eq!(int(4), "10100");
        assert_eq!(int(-3), "10101");
        assert_eq!(int(-4), "110111100");
        assert_eq!(int(5), "110000101");
        assert_eq!(int(i64::MIN), "11111111".to_owned() + "1" + &"0".repeat(63));
        let uint = |value| written(|bits| bits.put_uint(value));
        assert_eq!(uint(7), "10111");
        assert_eq!(uint(8), "110001000");
        assert_eq!(uint(u64::MAX), "1".repeat(72));
    }

    #[test]
    fn bits_cross_the_ends_of_bytes() {
        assert_eq!(written(|bits| (0..5).for_each(|_| bits.put(0b101, 3))), "101101101101101");
    }
}
