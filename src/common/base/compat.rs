//! Released names that are deprecated. Each is re-exported where it was.

use jiff::{
    Timestamp,
    civil::{Date, Time},
    tz::TimeZone,
};

/// A date and time of the Gregorian calendar in UTC, between the years -9999 and 9999.
#[doc(hidden)]
#[deprecated(note = "use a calendar library, such as jiff")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Civil {
    /// Year; 0 is 1 BC.
    pub year: i64,
    /// Month, from 1.
    pub month: u8,
    /// Day of the month, from 1.
    pub day: u8,
    /// Seconds since midnight.
    pub second_of_day: u32,
}

#[allow(deprecated)]
impl Civil {
    /// The date and time of a Unix timestamp.
    pub fn from_unix(seconds: i64) -> Self {
        let nearest = if seconds < 0 {
            Timestamp::MIN
        } else {
            Timestamp::MAX
        };
        let at = TimeZone::UTC.to_datetime(Timestamp::from_second(seconds).unwrap_or(nearest));
        let second_of_day = at.hour() as u32 * 3600 + at.minute() as u32 * 60 + at.second() as u32;

        Civil {
            year: at.year().into(),
            month: at.month() as u8,
            day: at.day() as u8,
            second_of_day,
        }
    }

    /// The Unix timestamp of this date and time. An invalid date counts as 1970-01-01.
    pub fn to_unix(self) -> i64 {
        let year = i16::try_from(self.year).unwrap_or(i16::MAX);
        let day = Date::new(year, self.month as i8, self.day as i8)
            .map(|day| day.to_datetime(Time::midnight()));
        let midnight = day
            .and_then(|day| TimeZone::UTC.to_timestamp(day))
            .map_or(0, Timestamp::as_second);
        midnight + i64::from(self.second_of_day)
    }

    /// Hour, minute and second.
    pub fn clock(self) -> (u32, u32, u32) {
        let s = self.second_of_day;
        (s / 3600, s / 60 % 60, s % 60)
    }
}

/// Keeps the former name of a type as a hidden, deprecated alias.
#[macro_export]
macro_rules! renamed {
    ($old:ident => $new:ident) => {
        #[doc(hidden)]
        #[deprecated = concat!("renamed to `", stringify!($new), "`")]
        pub type $old = $new;
    };
}
