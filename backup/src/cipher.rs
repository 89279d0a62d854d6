//! Authenticated encryption of objects, in bounded memory.
//!
//! ```text
//! object := salt:32  frame*        frame := AES-256-GCM of 64 KiB, with the frame's number as nonce; the last is shorter
//! ```
//!
//! Each object has a key of its own, derived from the secret, the salt and the object's name. Frames therefore cannot be
//! reordered, cut off, or moved to another object.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use std::ops::Range;

pub(crate) const SALT_BYTES: usize = 32;
const FRAME_BYTES: usize = 64 << 10;
const TAG_BYTES: usize = 16;

/// Returns the size of an object of `bytes` bytes after encryption.
pub(crate) fn sealed_bytes(bytes: u64) -> u64 {
    SALT_BYTES as u64 + bytes + (bytes / FRAME_BYTES as u64 + 1) * TAG_BYTES as u64
}

/// Returns the place of the frames that have `range` of an object of `bytes` bytes.
pub(crate) fn sealed_range(range: &Range<u64>, bytes: u64) -> Range<u64> {
    let start = |frame: u64| SALT_BYTES as u64 + frame * (FRAME_BYTES + TAG_BYTES) as u64;
    start(range.start / FRAME_BYTES as u64)
        ..start(range.end.div_ceil(FRAME_BYTES as u64)).min(sealed_bytes(bytes))
}

/// Returns whether `key_check` is an empty object `name` that was encrypted with `secret`.
pub(crate) fn is_key_of(secret: &[u8], name: &str, key_check: &[u8]) -> bool {
    let mut cipher = Cipher::new(secret, name);
    cipher.open(Some(key_check)).and_then(|_| cipher.open(None)).is_some()
}

/// The state of one object, in one direction.
pub(crate) struct Cipher<'a> {
    secret: &'a [u8],
    name: &'a str,
    /// `None` until the salt has passed.
    key: Option<LessSafeKey>,
    frames: u64,
    /// Input that is less than a frame.
    pending: Vec<u8>,
}

impl<'a> Cipher<'a> {
    pub fn new(secret: &'a [u8], name: &'a str) -> Cipher<'a> {
        Cipher { secret, name, key: None, frames: 0, pending: Vec::new() }
    }

    fn derive(&mut self, salt: &[u8]) {
        let (secret, info) = (Salt::new(HKDF_SHA256, salt).extract(self.secret), [self.name.as_bytes()]);
        let key = secret.expand(&info, &AES_256_GCM).expect("BUG: the key is too long");
        self.key = Some(LessSafeKey::new(UnboundKey::from(key)));
    }

    /// Calls `each` with every complete frame of `size` bytes, and at the end of the object with the shorter last one.
    fn frames(
        &mut self,
        size: usize,
        is_end: bool,
        mut each: impl FnMut(&LessSafeKey, Nonce, &mut [u8]) -> Option<()>,
    ) -> Option<()> {
        let whole = self.pending.len() - self.pending.len() % size;
        let (frames, rest) = self.pending.split_at_mut(whole);
        for frame in frames.chunks_mut(size).chain(is_end.then_some(rest)) {
            let mut nonce = [0; 12];
            nonce[..8].copy_from_slice(&self.frames.to_le_bytes());
            self.frames += 1;
            each(self.key.as_ref()?, Nonce::assume_unique_for_key(nonce), frame)?;
        }
        self.pending.drain(..whole);
        Some(())
    }

    /// Encrypts the next bytes of the object, or ends it if there are `None`.
    pub fn seal(&mut self, plain: Option<&[u8]>) -> Vec<u8> {
        let mut out = Vec::new();
        if self.key.is_none() {
            out = [database::random().to_le_bytes(), database::random().to_le_bytes()].concat();
            self.derive(&out);
        }
        self.pending.extend_from_slice(plain.unwrap_or_default());
        out.reserve(self.pending.len() + (self.pending.len() / FRAME_BYTES + 1) * TAG_BYTES);
        let sealed = self.frames(FRAME_BYTES, plain.is_none(), |key, nonce, frame| {
            let tag = key.seal_in_place_separate_tag(nonce, Aad::empty(), frame).ok()?;
            out.extend_from_slice(frame);
            out.extend_from_slice(tag.as_ref());
            Some(())
        });
        sealed.expect("BUG: a frame cannot be encrypted");
        out
    }

    /// Reverses [`Cipher::seal`]. Returns `None` if the object is not authentic.
    pub fn open(&mut self, sealed: Option<&[u8]>) -> Option<Vec<u8>> {
        self.pending.extend_from_slice(sealed.unwrap_or_default());
        if self.key.is_none() && self.pending.len() >= SALT_BYTES {
            let salt: Vec<u8> = self.pending.drain(..SALT_BYTES).collect();
            self.derive(&salt);
        }
        let mut out = Vec::new();
        self.frames(FRAME_BYTES + TAG_BYTES, sealed.is_none(), |key, nonce, frame| {
            out.extend_from_slice(key.open_in_place(nonce, Aad::empty(), frame).ok()?);
            Some(())
        })?;
        Some(out)
    }

    /// Returns `range` of an object, given its salt and its [`sealed_range`]. An error is the first offset in `range` whose
    /// frame is not authentic.
    pub fn open_range(mut self, salt: &[u8], range: &Range<u64>, sealed: &[u8]) -> Result<Vec<u8>, u64> {
        self.derive(salt);
        self.frames = range.start / FRAME_BYTES as u64;
        let mut out = self.open(Some(sealed));
        if !self.pending.is_empty() {
            out = out.and_then(|whole| Some([whole, self.open(None)?].concat()));
        }

        let skipped = range.start as usize % FRAME_BYTES;
        let wanted = skipped..skipped + (range.end - range.start) as usize;
        let last_frame_at = self.frames.saturating_sub(1) * FRAME_BYTES as u64;
        out.and_then(|out| out.get(wanted).map(<[u8]>::to_vec)).ok_or(last_frame_at.max(range.start))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn open(secret: &[u8], name: &str, sealed: &[u8], chunk: usize) -> Option<Vec<u8>> {
        let mut cipher = Cipher::new(secret, name);
        let parts = sealed.chunks(chunk).map(Some).chain([None]).map(|part| cipher.open(part));
        Some(parts.collect::<Option<Vec<_>>>()?.concat())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]
        #[test]
        fn only_the_whole_object_opens_and_only_under_its_name_and_secret(
            frames in 0usize..3, rest in prop_oneof![Just(0usize), 0..FRAME_BYTES],
            chunk in 1_000usize..100_000, at in any::<prop::sample::Index>(),
        ) {
            let plain = vec![7; frames * FRAME_BYTES + rest];
            let mut cipher = Cipher::new(b"secret", "a");
            let parts: Vec<_> = plain.chunks(chunk).map(Some).chain([None]).map(|part| cipher.seal(part)).collect();
            let mut sealed = parts.concat();
            prop_assert!(open(b"secret", "a", &sealed, chunk + 1) == Some(plain));
            prop_assert!(open(b"other", "a", &sealed, chunk).or(open(b"secret", "b", &sealed, chunk)).is_none());
            let at = at.index(sealed.len());
            for end in [0, at, SALT_BYTES + frames * (FRAME_BYTES + TAG_BYTES)] {
                prop_assert!(open(b"secret", "a", &sealed[..end], chunk).is_none());
            }
            sealed[at] ^= 1;
            prop_assert!(open(b"secret", "a", &sealed, chunk).is_none());
        }

        #[test]
        fn any_range_opens_from_its_frames(
            bytes in prop_oneof![Just(2 * FRAME_BYTES), 1..3 * FRAME_BYTES],
            ends in any::<[prop::sample::Index; 2]>(), is_tail: bool,
        ) {
            let plain = Vec::from_iter((0..bytes).map(|at| (at % 251) as u8));
            let mut cipher = Cipher::new(b"secret", "a");
            let sealed = [cipher.seal(Some(&plain)), cipher.seal(None)].concat();
            prop_assert_eq!(sealed.len() as u64, sealed_bytes(bytes as u64));

            let start = ends[0].index(bytes);
            let end = if is_tail { bytes } else { start + 1 + ends[1].index(bytes - start) };
            let range = start as u64..end as u64;
            let place = sealed_range(&range, bytes as u64);
            let frames = &sealed[place.start as usize..place.end as usize];
            let open =
                |frames: &[u8]| Cipher::new(b"secret", "a").open_range(&sealed[..SALT_BYTES], &range, frames);
            prop_assert!(open(frames).as_deref() == Ok(&plain[start..end]));
            prop_assert!(open(&frames[1..]) == Err(range.start));

            let mut changed = frames.to_vec();
            *changed.last_mut().unwrap() ^= 1;
            let last_frame_at = (end - 1) / FRAME_BYTES * FRAME_BYTES;
            prop_assert!(open(&changed) == Err(last_frame_at.max(start) as u64));
        }
    }
}
