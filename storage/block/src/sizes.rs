//! Estimates the part of a block that some of its series take.

use super::format::Section;
use super::reader::Reader;
use super::samples::Table;
use crate::Result;

/// Maximum number of series whose entries are read for one estimate.
const SAMPLED_MAX: usize = 32;

impl Reader {
    /// Estimates the bytes of the ascending `series`: their values, and an equal share each of the rest of the file.
    pub fn bytes_of(&self, series: &[u32]) -> Result<u64> {
        let all = self.meta().data_bytes();
        let count = series.len() as u64;
        if count == 0 || count == u64::from(self.series_count()) {
            return Ok(if count == 0 { 0 } else { all });
        }
        let (mut table, mut sampled, mut own) = (Table::default(), 0, 0);
        for &number in series.iter().step_by(series.len().div_ceil(SAMPLED_MAX)) {
            let offsets = table.entry(self, number)?;
            own += (offsets.values.len() + offsets.extras.as_ref().map_or(0, ExactSizeIterator::len)) as u64;
            sampled += 1;
        }
        let values = [Section::Values, Section::Extras]
            .map(|section| self.footer().sample_section(section).len() as u64);
        let shared = all.saturating_sub(values.iter().sum());
        Ok(own * count / sampled + shared * count / u64::from(self.series_count()))
    }
}
