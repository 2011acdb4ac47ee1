//! Statistics of several runs, and their formatting.

/// Values of one quantity, one per run.
#[derive(Debug, Clone, Default)]
pub struct Sample(Vec<f64>);

impl Sample {
    pub fn add(&mut self, value: f64) {
        self.0.push(value);
    }

    /// Returns the median; for an even number of values, the mean of the two middle ones.
    pub fn median(&self) -> f64 {
        let mut sorted = self.0.clone();
        sorted.sort_by(f64::total_cmp);
        let half = sorted.len() / 2;
        match sorted.len() {
            0 => f64::NAN,
            odd if odd % 2 == 1 => sorted[half],
            _ => f64::midpoint(sorted[half - 1], sorted[half]),
        }
    }

    pub fn sum(&self) -> f64 {
        self.0.iter().sum()
    }

    /// Divides the values by those of `other`, run by run.
    pub fn ratio_to(&self, other: &Self) -> Self {
        Self(self.0.iter().zip(&other.0).map(|(own, other)| own / other).collect())
    }

    /// Formats the values as "median (minimum–maximum) unit".
    pub fn show(&self, unit: &str) -> String {
        let least = self.0.iter().copied().fold(f64::INFINITY, f64::min);
        let most = self.0.iter().copied().fold(f64::NEG_INFINITY, f64::max);
        let median = digits(self.median());
        let unit = if unit.is_empty() { String::new() } else { format!(" {unit}") };
        match self.0.len() {
            0 => "not measured".to_owned(),
            1 => format!("{median}{unit}"),
            _ => format!("{median}{unit} ({}–{})", digits(least), digits(most)),
        }
    }
}

impl FromIterator<f64> for Sample {
    fn from_iter<I: IntoIterator<Item = f64>>(values: I) -> Self {
        Self(values.into_iter().collect())
    }
}

/// Formats a value with three significant digits, or with all digits before the decimal point.
fn digits(value: f64) -> String {
    let places = match value.abs() {
        below if below < 10.0 => 2,
        below if below < 100.0 => 1,
        _ => 0,
    };
    format!("{value:.places$}")
}
