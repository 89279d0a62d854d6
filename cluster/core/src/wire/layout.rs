//! Declarative encodings: [`layout!`](crate::layout) derives both the encoder and the decoder from one list of fields.

use super::{Malformed, Reader, Writer};
use crate::placement::NodeId;
use model::Shard;
use std::collections::BTreeMap;

/// A value with a binary encoding. `Format` selects among several encodings of one type.
pub trait Wire<Format = Plain>: Sized {
    fn write_to(&self, out: &mut Writer);

    fn read_from(input: &mut Reader<'_>) -> Result<Self, Malformed>;
}

/// Selects the default encoding. `u32` and `u64` are varints. Strings, lists and maps begin with their length, and
/// options with a flag.
pub struct Plain;
/// Selects the encoding of a `u64` as eight bytes.
pub struct Fixed;
/// Selects the encoding of bytes without a length: they extend to the end of the message.
pub struct Rest;

/// Implements [`Wire`] for a struct or an enum. Fields are encoded in the listed order, as `field` or `field: Format`.
/// A variant begins with its tag byte. A decoded struct is rejected unless the function after `if` accepts it.
/// The third form, `Type as Format: |value, out| …, |input| …;`, gives the two directions explicitly.
#[macro_export]
macro_rules! layout {
    (@format) => { $crate::wire::Plain };
    (@format $format:ty) => { $format };
    (@write $out:ident, $value:expr, $($format:ty)?) => {
        $crate::wire::Wire::<$crate::layout!(@format $($format)?)>::write_to($value, $out)
    };
    (@read $input:ident, $($format:ty)?) => {
        $crate::wire::Wire::<$crate::layout!(@format $($format)?)>::read_from($input)?
    };
    (struct $name:ident { $($field:ident $(: $format:ty)?),* } $(if $is_valid:path)?) => {
        impl $crate::wire::Wire for $name {
            fn write_to(&self, out: &mut $crate::wire::Writer) {
                $($crate::layout!(@write out, &self.$field, $($format)?);)*
            }

            fn read_from(input: &mut $crate::wire::Reader<'_>) -> Result<Self, $crate::wire::Malformed> {
                let value = Self { $($field: $crate::layout!(@read input, $($format)?)),* };
                $(if !$is_valid(&value) {
                    return Err(input.malformed());
                })?
                Ok(value)
            }
        }
    };
    (enum $name:ident { $(
        $tag:literal => $variant:ident
        $({ $($field:ident $(: $format:ty)?),* })?
        $(( $($item:ident $(: $item_format:ty)?),* ))?
    ),* $(,)? }) => {
        impl $crate::wire::Wire for $name {
            fn write_to(&self, out: &mut $crate::wire::Writer) {
                match self {$(
                    Self::$variant $({ $($field),* })? $(( $($item),* ))? => {
                        out.u8($tag);
                        $($($crate::layout!(@write out, $field, $($format)?);)*)?
                        $($($crate::layout!(@write out, $item, $($item_format)?);)*)?
                    }
                )*}
            }

            fn read_from(input: &mut $crate::wire::Reader<'_>) -> Result<Self, $crate::wire::Malformed> {
                match input.u8()? {
                    $($tag => Ok(Self::$variant
                        $({ $($field: $crate::layout!(@read input, $($format)?)),* })?
                        $(( $($crate::layout!(@read input, $($item_format)?)),* ))?
                    ),)*
                    _ => Err(input.malformed()),
                }
            }
        }
    };
    ($($name:ty as $format:ty: |$value:ident, $out:ident| $write:expr, |$input:ident| $read:expr;)*) => {$(
        impl $crate::wire::Wire<$format> for $name {
            fn write_to(&self, $out: &mut $crate::wire::Writer) {
                let $value = self;
                $write
            }

            fn read_from($input: &mut $crate::wire::Reader<'_>) -> Result<Self, $crate::wire::Malformed> {
                $read
            }
        }
    )*};
}

layout! {
    bool as Plain: |value, out| out.u8(u8::from(*value)), |input| input.bool();
    u8 as Plain: |value, out| out.u8(*value), |input| input.u8();
    u32 as Plain: |value, out| out.varint(u64::from(*value)), |input| input.varint_u32();
    u64 as Plain: |value, out| out.varint(*value), |input| input.varint();
    u64 as Fixed: |value, out| out.u64(*value), |input| input.u64();
    u128 as Plain: |value, out| out.u128(*value), |input| input.u128();
    String as Plain: |text, out| out.bytes(text.as_bytes()), |input| input.string();
    Vec<u8> as Rest: |bytes, out| out.0.extend_from_slice(bytes), |input| Ok(input.rest().to_vec());
    NodeId as Plain: |node, out| out.u128(node.0), |input| input.u128().map(NodeId);
    Shard as Plain: |shard, out| out.varint(u64::from(shard.0)), |input| input.shard();
}

impl<Format, T: Wire<Format>> Wire<Format> for Option<T> {
    fn write_to(&self, out: &mut Writer) {
        out.put(&self.is_some());
        self.iter().for_each(|value| value.write_to(out));
    }

    fn read_from(input: &mut Reader<'_>) -> Result<Self, Malformed> {
        input.bool()?.then(|| T::read_from(input)).transpose()
    }
}

impl<Format, T: Wire<Format>> Wire<Format> for Vec<T> {
    fn write_to(&self, out: &mut Writer) {
        out.count(self.len());
        self.iter().for_each(|item| item.write_to(out));
    }

    fn read_from(input: &mut Reader<'_>) -> Result<Self, Malformed> {
        input.list(T::read_from)
    }
}

impl<A: Wire, B: Wire> Wire for (A, B) {
    fn write_to(&self, out: &mut Writer) {
        out.put(&self.0);
        out.put(&self.1);
    }

    fn read_from(input: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok((input.get()?, input.get()?))
    }
}

/// The keys must be strictly ascending, so that the encoding is canonical.
impl<K: Wire + Ord, V: Wire> Wire for BTreeMap<K, V> {
    fn write_to(&self, out: &mut Writer) {
        out.count(self.len());
        for (key, value) in self {
            out.put(key);
            out.put(value);
        }
    }

    fn read_from(input: &mut Reader<'_>) -> Result<Self, Malformed> {
        let entries: Vec<(K, V)> = input.get()?;
        let is_sorted = entries.is_sorted_by(|(a, _), (b, _)| a < b);
        if is_sorted { Ok(entries.into_iter().collect()) } else { Err(input.malformed()) }
    }
}
