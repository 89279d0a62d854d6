//! Fuzzes the decoders of a source's answers in `sarsen import`. They may refuse the input, but must not panic.
#![no_main]

use cli::import::{export, remote_read};

const LINE: &[u8] = br#"{"metric":{"__name__":"up"},"values":[1,null,"Infinity"],"timestamps":[1,2,3]}"#;

libfuzzer_sys::fuzz_target!(init: fuzz::plant("import_answers", vec![LINE.to_vec()]), |bytes: &[u8]| {
    let _ = export::lines(bytes, &mut |_| Ok(()));
    // With a valid envelope, mutations reach the messages.
    let compressed = snap::raw::Encoder::new().compress_vec(bytes).expect("the input is small");
    let _ = remote_read::samples(&compressed[..], &mut |_| Ok(()));
    let mut frame = Vec::new();
    model::varint::put(&mut frame, bytes.len() as u64);
    frame.extend(crc32c::crc32c(bytes).to_be_bytes().iter().chain(bytes));
    for stream in [bytes, &frame] {
        let _ = remote_read::stream(stream, &true.into(), &mut |_| Ok(()));
    }
});
