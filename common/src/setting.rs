//! The text syntax of settings' values, such as `16MiB`, `1h30m` and `auto`.

use std::num::{NonZeroU8, NonZeroU32};
use std::time::Duration;

/// A setting's value type, which can be parsed from and printed as text.
pub trait Setting: Sized {
    /// Description of the accepted values for error messages, such as `a duration such as 30s or 1h30m`.
    const EXPECTS: &'static str;
    /// The value placeholder in the help text, such as `DURATION`.
    const FORM: &'static str;
    /// Whether the value is redacted in all output.
    const SECRET: bool = false;
    fn parse(text: &str) -> Option<Self>;
    /// Formats the value in the syntax that `parse` accepts. Secrets are redacted instead.
    fn print(&self) -> String;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Bytes(pub u64);

/// The units in which sizes are printed.
const BYTE_UNITS: [(&str, u64); 4] = [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];

impl Bytes {
    /// Rejects a size in `1..below` that has no unit, as a likely mistake. The caller puts the setting's name before
    /// the error message.
    pub fn check_unit(text: &str, below: u64) -> Result<(), String> {
        match text.trim().parse::<u64>() {
            Ok(n) if (1..below).contains(&n) => {
                Err(format!("would be only {n} bytes; add a unit, as in {n}MiB or {n}GiB, or write {n}B"))
            }
            _ => Ok(()),
        }
    }
}

/// Returns the bytes in a unit such as `GB` or `G` (powers of 1000), or `GiB` or `Gi` (powers of 1024), in any case.
fn byte_unit(unit: &str) -> Option<u128> {
    // A lone `m` means minutes or thousandths elsewhere.
    let unit = (unit != "m").then(|| unit.to_ascii_lowercase())?;
    let prefix = unit.strip_suffix('b').unwrap_or(&unit);
    let (prefix, base) = prefix.strip_suffix('i').map_or((prefix, 1000_u128), |prefix| (prefix, 1024));
    let power = ["", "k", "m", "g", "t", "p"].iter().position(|known| *known == prefix)?;
    (power > 0 || base == 1000).then(|| base.pow(power as u32))
}

impl Setting for Bytes {
    const FORM: &'static str = "SIZE";
    const EXPECTS: &'static str = "a size such as 64KiB, 16MiB or 1.5TB";

    fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
        let (number, unit) = (number.trim_end(), byte_unit(unit)?);
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let scaled = format!("{whole}{fraction}").parse::<u128>().ok()?.checked_mul(unit)?;
        let bytes = scaled / 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
        // A fraction needs a unit, and must not be rounded to `0`, which turns some limits off.
        let is_exact_enough = fraction.is_empty() || unit > 1 && (bytes > 0 || scaled == 0);
        u64::try_from(bytes).ok().filter(|_| is_exact_enough).map(Bytes)
    }

    fn print(&self) -> String {
        match BYTE_UNITS.iter().find(|(_, unit)| self.0 != 0 && self.0.is_multiple_of(*unit)) {
            Some((name, unit)) => format!("{}{name}", self.0 / unit),
            None => self.0.to_string(),
        }
    }
}

impl Setting for Duration {
    const FORM: &'static str = "DURATION";
    const EXPECTS: &'static str = "a duration such as 500ms, 30s, 1h30m or 15d";

    fn parse(text: &str) -> Option<Self> {
        let millis = crate::time::parse_duration_ms(text)?;
        Some(Duration::from_millis(u64::try_from(millis).ok()?))
    }

    fn print(&self) -> String {
        crate::time::print_duration_ms(crate::time::millis(*self))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    /// Samples are kept until the user deletes them.
    Forever,
    /// Maximum sample age, in milliseconds.
    Millis(i64),
}

impl Setting for Retention {
    const FORM: &'static str = "DURATION";
    const EXPECTS: &'static str = "`forever` or a duration of at least 1h, such as 15d or 1y";

    fn parse(text: &str) -> Option<Self> {
        if text == "forever" {
            return Some(Retention::Forever);
        }
        // Less than an hour is probably a unit mistake (`15m` for fifteen months), which would delete data.
        crate::time::parse_duration_ms(text).filter(|&ms| ms >= 3_600_000).map(Retention::Millis)
    }

    fn print(&self) -> String {
        match self {
            Retention::Forever => "forever".to_string(),
            Retention::Millis(ms) => crate::time::print_duration_ms(*ms),
        }
    }
}

/// A setting that the server chooses unless the user gives a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Auto<T> {
    /// Chosen at startup, for example from the CPU count, memory or disk size.
    Auto,
    Set(T),
}

impl<T: Copy> Auto<T> {
    /// Returns the explicit value, or the result of `choose` for `Auto`.
    pub fn or(self, choose: impl FnOnce() -> T) -> T {
        match self {
            Auto::Auto => choose(),
            Auto::Set(value) => value,
        }
    }
}

impl<T: Setting> Setting for Auto<T> {
    const FORM: &'static str = T::FORM;
    const EXPECTS: &'static str = T::EXPECTS;
    const SECRET: bool = T::SECRET;

    fn parse(text: &str) -> Option<Self> {
        if text == "auto" { Some(Auto::Auto) } else { T::parse(text).map(Auto::Set) }
    }

    fn print(&self) -> String {
        match self {
            Auto::Auto => "auto".to_string(),
            Auto::Set(value) => value.print(),
        }
    }
}

impl Setting for u64 {
    const FORM: &'static str = "N";
    const EXPECTS: &'static str = "a whole number";

    fn parse(text: &str) -> Option<Self> {
        text.replace('_', "").parse().ok()
    }

    fn print(&self) -> String {
        self.to_string()
    }
}

impl Setting for std::path::PathBuf {
    const FORM: &'static str = "DIR";
    const EXPECTS: &'static str = "a path";

    fn parse(text: &str) -> Option<Self> {
        (!text.is_empty()).then(|| text.into())
    }

    fn print(&self) -> String {
        self.display().to_string()
    }
}

impl<T: Setting> Setting for Option<T> {
    const FORM: &'static str = T::FORM;
    const EXPECTS: &'static str = T::EXPECTS;
    const SECRET: bool = T::SECRET;

    fn parse(text: &str) -> Option<Self> {
        if text == "none" { Some(None) } else { T::parse(text).map(Some) }
    }

    fn print(&self) -> String {
        self.as_ref().map_or("none".to_string(), T::print)
    }
}

#[cfg(feature = "tls")]
impl Setting for rustls::pki_types::ServerName<'static> {
    const FORM: &'static str = "NAME";
    const EXPECTS: &'static str = "a DNS name";

    fn parse(text: &str) -> Option<Self> {
        text.to_owned().try_into().ok()
    }

    fn print(&self) -> String {
        self.to_str().into_owned()
    }
}

impl Setting for bool {
    const FORM: &'static str = "yes|no";
    const EXPECTS: &'static str = "`yes` or `no`";

    fn parse(text: &str) -> Option<Self> {
        match text {
            "yes" | "true" => Some(true),
            "no" | "false" => Some(false),
            _ => None,
        }
    }

    fn print(&self) -> String {
        if *self { "yes" } else { "no" }.to_string()
    }
}

impl Setting for NonZeroU32 {
    const FORM: &'static str = "N";
    const EXPECTS: &'static str = "a whole number of at least 1";

    fn parse(text: &str) -> Option<Self> {
        text.parse().ok()
    }

    fn print(&self) -> String {
        self.to_string()
    }
}

impl Setting for NonZeroU8 {
    const FORM: &'static str = "N";
    const EXPECTS: &'static str = "a whole number from 1 to 255";

    fn parse(text: &str) -> Option<Self> {
        text.parse().ok()
    }

    fn print(&self) -> String {
        self.to_string()
    }
}

/// Defines an enum and implements [`Setting`] for it from each variant's keyword.
#[macro_export]
macro_rules! words {
    ($(#[$meta:meta])* $name:ident { $($(#[$vmeta:meta])* $variant:ident = $word:literal),+ $(,)? } $expects:literal) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name { $($(#[$vmeta])* $variant),+ }

        impl $crate::setting::Setting for $name {
            const FORM: &'static str = "WORD";
            const EXPECTS: &'static str = $expects;
            fn parse(text: &str) -> Option<Self> {
                match text { $($word => Some($name::$variant),)+ _ => None }
            }
            fn print(&self) -> String {
                match self { $($name::$variant => $word.to_string()),+ }
            }
        }
    };
}

words! {
    /// The point at which a write is acknowledged.
    Durability {
        /// After the write has been fsynced to the write-ahead log.
        Fsync = "fsync",
        /// Immediately. The log is fsynced every 200 ms, so a power cut can lose 200 ms of acknowledged writes.
        Interval = "interval",
    } "`fsync` or `interval`"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_read_with_and_without_units() {
        assert_eq!(Bytes::parse("16MiB"), Some(Bytes(16 << 20)));
        assert_eq!(Bytes::parse("2 gib"), Some(Bytes(2 << 30)));
        assert_eq!(Bytes::parse("5MB"), Some(Bytes(5_000_000)));
        assert_eq!(Bytes::parse("12"), Some(Bytes(12)));
        assert_eq!(Bytes::parse("12B"), Some(Bytes(12)));
        assert_eq!(Bytes::parse("50Gi"), Some(Bytes(50 << 30)));
        assert_eq!(Bytes::parse("50G"), Some(Bytes(50_000_000_000)));
        assert_eq!(Bytes::parse("1.5TB"), Some(Bytes(1_500_000_000_000)));
        assert_eq!(Bytes::parse("0.1 KiB"), Some(Bytes(102)));
        for bad in
            ["", "GB", ".GB", "12MX", "6m", "5iB", "1.5", "1.5B", "0.0001KB", "1,5TB", "1.2.3GB", "-1GB"]
        {
            assert_eq!(Bytes::parse(bad), None, "{bad:?}");
        }
        assert_eq!(Bytes::parse("99999999999TiB"), None);
        assert_eq!(Bytes(16 << 20).print(), "16MiB");
        assert_eq!(Bytes(1500).print(), "1500");
    }

    #[test]
    fn a_retention_that_would_delete_fresh_data_by_a_slip_is_refused() {
        assert_eq!(Retention::parse("15m"), None);
        assert_eq!(Retention::parse("0"), None);
        assert_eq!(Retention::parse("forever"), Some(Retention::Forever));
        assert_eq!(Retention::parse("30d"), Some(Retention::Millis(30 * 86_400_000)));
    }
}
