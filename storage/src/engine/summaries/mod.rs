//! Downsampling: [`summarize`] writes the summaries of the days that [`summarized`] finds outdated.

pub(super) mod summarize;
pub(super) mod summarized;
