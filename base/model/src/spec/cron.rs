//! The five fields of crontab(5), and the times on a wall clock that they select.

use std::str::FromStr;

use jiff::{
    ToSpan as _,
    civil::{Date, DateTime, date},
};

use super::escape;

/// Longest wait for a date: February 29 on a given day of the week, across the year 2100.
const DAYS_MAX: usize = 40 * 366;

const SHORTHANDS: [(&str, &str); 7] = [
    ("@hourly", "0 * * * *"),
    ("@daily", "0 0 * * *"),
    ("@midnight", "0 0 * * *"),
    ("@weekly", "0 0 * * 0"),
    ("@monthly", "0 0 1 * *"),
    ("@yearly", "0 0 1 1 *"),
    ("@annually", "0 0 1 1 *"),
];

#[derive(Clone, Copy)]
pub(super) struct Cron {
    minutes: Set,
    hours: Set,
    days: Set,
    months: Set,
    weekdays: Set,
    /// Whether a date needs only one of `days` and `weekdays`: neither field begins with `*`.
    takes_either_day: bool,
}

impl Cron {
    /// Returns the selected times after `start`, in order.
    pub(super) fn after(self, start: DateTime) -> impl Iterator<Item = DateTime> {
        let hours = self.dates(start.date()).flat_map(move |day| {
            let first = if day == start.date() { start.hour() } else { 0 };
            self.hours.values().filter(move |hour| *hour >= first).map(move |hour| (day, hour))
        });
        let times = hours.flat_map(move |(day, hour)| {
            self.minutes.values().map(move |minute| day.at(hour, minute, 0, 0))
        });
        times.filter(move |time| *time > start)
    }

    pub(super) fn has_every_hour(self) -> bool {
        self.hours.values().count() == 24
    }

    fn dates(self, first: Date) -> impl Iterator<Item = Date> {
        first.series(1.day()).take(DAYS_MAX).filter(move |date| {
            let numbers =
                [date.weekday().to_sunday_zero_offset(), date.weekday().to_monday_one_offset()];
            let weekday = numbers.into_iter().any(|number| self.weekdays.has(number));
            let day = self.days.has(date.day());
            self.months.has(date.month())
                && if self.takes_either_day { day || weekday } else { day && weekday }
        })
    }
}

impl FromStr for Cron {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let long = SHORTHANDS.iter().find(|(short, _)| short.eq_ignore_ascii_case(text));
        let text = long.map_or(text, |(_, long)| long);
        if text.starts_with('@') {
            return Err("the shorthands are @hourly, @daily, @weekly, @monthly and @yearly".into());
        }
        let fields = Vec::from_iter(text.split_whitespace());
        let [minutes, hours, days, months, weekdays] = fields[..] else {
            return Err(format!("must have 5 fields, not {}", fields.len()));
        };
        let cron = Self {
            minutes: MINUTE.list(minutes)?,
            hours: HOUR.list(hours)?,
            days: DAY.list(days)?,
            months: MONTH.list(months)?,
            weekdays: WEEKDAY.list(weekdays)?,
            takes_either_day: !days.starts_with(['*', '?']) && !weekdays.starts_with(['*', '?']),
        };
        match cron.dates(date(2000, 1, 1)).next() {
            Some(_) => Ok(cron),
            None => Err("no year has such a date".into()),
        }
    }
}

/// Numbers below 60, one bit each.
#[derive(Clone, Copy)]
struct Set(u64);

impl Set {
    fn has(self, value: i8) -> bool {
        self.0 & (1 << value) != 0
    }

    fn values(self) -> impl Iterator<Item = i8> {
        (0..60).filter(move |value| self.has(*value))
    }
}

/// The values of one field.
#[derive(PartialEq)]
struct Unit {
    name: &'static str,
    first: usize,
    last: usize,
    /// Names of the values, from the first.
    words: &'static str,
}

const MINUTE: Unit = Unit { name: "minute", first: 0, last: 59, words: "" };
const HOUR: Unit = Unit { name: "hour", first: 0, last: 23, words: "" };
const DAY: Unit = Unit { name: "day", first: 1, last: 31, words: "" };
const MONTH: Unit = Unit {
    name: "month",
    first: 1,
    last: 12,
    words: "january february march april may june july august september october november december",
};
/// Sunday is both 0 and 7.
const WEEKDAY: Unit = Unit {
    name: "weekday",
    first: 0,
    last: 7,
    words: "sunday monday tuesday wednesday thursday friday saturday",
};

impl Unit {
    fn list(&self, text: &str) -> Result<Set, String> {
        text.split(',').try_fold(0, |bits, item| Ok(bits | self.item(item)?)).map(Set)
    }

    fn item(&self, text: &str) -> Result<u64, String> {
        let (range, step) = text.split_once('/').unwrap_or((text, "1"));
        let (from, mut to) = match range.split_once('-') {
            Some((from, to)) => (self.value(from)?, self.value(to)?),
            None if matches!(range, "*" | "?") => (self.first, self.last),
            None if range == text => (self.value(range)?, self.value(range)?),
            // A second Sunday would add a day to `mon/2`.
            None if *self == WEEKDAY => (self.value(range)? % 7, 6),
            None => (self.value(range)?, self.last),
        };
        if *self == WEEKDAY && from > 0 && to == 0 {
            to = self.last;
        }
        let Self { name, first, last, .. } = self;
        if from > to {
            return Err(format!(
                "{name} range {range} is backwards: use {from}-{last},{first}-{to}"
            ));
        }
        let most = last - first + 1;
        let step = step.parse().ok().filter(|step| (1..=most).contains(step));
        let step =
            step.ok_or_else(|| format!("the step of the {name} must be from 1 to {most}"))?;
        Ok((from..=to).step_by(step).fold(0, |bits, value| bits | (1 << value)))
    }

    fn value(&self, text: &str) -> Result<usize, String> {
        let Self { name, first, last, words } = *self;
        let lower = text.to_ascii_lowercase();
        let named = words.split(' ').position(|word| text.len() >= 3 && word.starts_with(&lower));
        let value = named.map(|index| first + index).or_else(|| text.parse().ok());
        value.filter(|value| (first..=last).contains(value)).ok_or_else(|| {
            format!("the {name} must be from {first} to {last}, not {}", escape(text, 16))
        })
    }
}
