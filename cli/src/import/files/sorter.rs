//! Sorts samples by series in bounded memory, with sorted runs in temporary files.

use crate::import::prompb::TimeSeries;
use anyhow::{Context, Result};
use prost::Message;
use snap::read::FrameDecoder;
use snap::write::FrameEncoder;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek, Write};

/// The series number that ends a run.
const END: u32 = u32::MAX;
const ADVICE: &str =
    "cannot sort the samples of the log in a temporary file; set TMPDIR to a folder with room";

#[derive(Default)]
pub struct Sorter {
    /// The samples that are in no run yet, by the number of their series.
    pub unsorted: BTreeMap<u32, TimeSeries>,
    runs: Vec<Run>,
}

/// A file of entries `number:u32 length:u32 TimeSeries`, sorted by number.
struct Run {
    file: FrameDecoder<File>,
    /// The number of the next entry.
    next: u32,
}

impl Run {
    fn write(series: BTreeMap<u32, TimeSeries>) -> io::Result<Run> {
        let mut file = FrameEncoder::new(tempfile::tempfile()?);
        for (number, samples) in series {
            let bytes = samples.encode_to_vec();
            file.write_all([number, bytes.len() as u32].map(u32::to_le_bytes).as_flattened())?;
            file.write_all(&bytes)?;
        }
        file.write_all(&END.to_le_bytes())?;

        let mut file = file.into_inner().map_err(|error| error.into_error())?;
        file.rewind()?;
        let mut run = Run { file: FrameDecoder::new(file), next: END };
        run.next = run.read_number()?;
        Ok(run)
    }

    fn read_number(&mut self) -> io::Result<u32> {
        let mut bytes = [0; 4];
        self.file.read_exact(&mut bytes)?;
        Ok(u32::from_le_bytes(bytes))
    }

    /// Appends the samples of the next entry to `series`.
    fn read_into(&mut self, series: &mut TimeSeries) -> Result<()> {
        let mut bytes = vec![0; self.read_number()? as usize];
        self.file.read_exact(&mut bytes)?;
        self.next = self.read_number()?;
        Ok(series.merge(&*bytes)?)
    }
}

impl Sorter {
    /// Moves the unsorted samples out of memory.
    pub fn spill(&mut self) -> Result<()> {
        self.runs.push(Run::write(std::mem::take(&mut self.unsorted)).context(ADVICE)?);
        Ok(())
    }

    /// Returns the samples of a series in the order of their arrival. Must be called for all numbers in ascending order.
    pub fn take(&mut self, number: u32) -> Result<TimeSeries> {
        let mut series = TimeSeries::default();
        for run in self.runs.iter_mut().filter(|run| run.next == number) {
            run.read_into(&mut series).context(ADVICE)?;
        }
        series.append(self.unsorted.remove(&number).unwrap_or_default());
        Ok(series)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::import::prompb::Sample;

    #[test]
    fn samples_keep_their_order_across_runs() {
        let mut sorter = Sorter::default();
        for timestamp in 0..100 {
            sorter
                .unsorted
                .entry(timestamp as u32 % 7)
                .or_default()
                .samples
                .push(Sample { timestamp, value: 0.0 });
            if timestamp % 5 == 0 {
                sorter.spill().unwrap();
            }
        }
        for number in 0..7 {
            assert!(sorter.take(number).unwrap().timestamps().eq((i64::from(number)..100).step_by(7)));
        }
    }
}
