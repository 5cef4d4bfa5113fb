//! Writes metrics in the OpenMetrics text format.

mod buckets;
mod requests;

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeCounterValue, EncodeGaugeValue, EncodeMetric,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

pub use self::buckets::Buckets;
use self::buckets::Shown;
pub use self::requests::{MethodRequests, Requests};

/// The name, type and description of a metric.
#[derive(Debug, Clone, Copy)]
pub struct Metric {
    /// The name; for a counter without `_total`.
    pub name: &'static str,
    /// The type.
    pub kind: MetricType,
    /// The description.
    pub help: &'static str,
}

/// The page for a scrape.
pub struct Page<'a>(DescriptorEncoder<'a>);

/// The name and the value of a label.
pub type Label<'a> = (&'static str, &'a str);

/// Returns the OpenMetrics text of what `write` adds to the page.
///
/// # Errors
/// That of `write`.
pub fn text(
    write: impl Fn(&mut Page<'_>) -> fmt::Result + Send + Sync + 'static,
) -> Result<String, fmt::Error> {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(Writer(write)));
    let mut text = String::new();
    encode(&mut text, &registry)?;
    Ok(text)
}

struct Writer<W>(W);

impl<W> Collector for Writer<W>
where
    W: Fn(&mut Page<'_>) -> fmt::Result + Send + Sync + 'static,
{
    fn encode(&self, encoder: DescriptorEncoder) -> fmt::Result {
        (self.0)(&mut Page(encoder))
    }
}

impl<W> fmt::Debug for Writer<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Writer").finish_non_exhaustive()
    }
}

impl Page<'_> {
    /// Writes a gauge without labels.
    ///
    /// # Errors
    /// Fails if the format cannot express it.
    pub fn gauge(&mut self, of: &Metric, value: impl EncodeGaugeValue) -> fmt::Result {
        self.metric(of, &ConstGauge::new(value))
    }

    /// Writes a counter without labels.
    ///
    /// # Errors
    /// Fails if the format cannot express it.
    pub fn counter(&mut self, of: &Metric, value: impl EncodeCounterValue) -> fmt::Result {
        self.metric(of, &ConstCounter::new(value))
    }

    /// Writes a gauge for each set of labels. The metric is described even if there is none.
    ///
    /// # Errors
    /// Fails if the format cannot express it.
    pub fn gauges<'v, const N: usize>(
        &mut self,
        of: &Metric,
        values: impl IntoIterator<Item = ([Label<'v>; N], f64)>,
    ) -> fmt::Result {
        let values = values.into_iter();
        self.family(
            of,
            values.map(|(labels, value)| (labels, ConstGauge::new(value))),
        )
    }

    /// Writes a counter for each set of labels.
    ///
    /// # Errors
    /// Fails if the format cannot express it.
    pub fn counters<'v, const N: usize>(
        &mut self,
        of: &Metric,
        values: impl IntoIterator<Item = ([Label<'v>; N], u64)>,
    ) -> fmt::Result {
        let values = values.into_iter();
        self.family(
            of,
            values.map(|(labels, value)| (labels, ConstCounter::new(value))),
        )
    }

    /// Writes a histogram without labels.
    ///
    /// # Errors
    /// Fails if the format cannot express it.
    pub fn histogram(&mut self, of: &Metric, histogram: &Histogram) -> fmt::Result {
        self.metric(of, histogram)
    }

    /// As [`histogram`](Self::histogram), for one without a lock.
    ///
    /// # Errors
    /// Fails if the format cannot express it.
    pub fn buckets(&mut self, of: &Metric, buckets: &Buckets) -> fmt::Result {
        self.metric(of, &Shown(buckets))
    }

    /// Writes a histogram for each set of labels.
    ///
    /// # Errors
    /// Fails if the format cannot express it.
    pub fn histograms<'v, const N: usize>(
        &mut self,
        of: &Metric,
        values: impl IntoIterator<Item = ([Label<'v>; N], &'v Histogram)>,
    ) -> fmt::Result {
        let values = values.into_iter();
        self.family(of, values.map(|(labels, value)| (labels, value.clone())))
    }

    /// Writes [`Buckets`] for each set of labels.
    ///
    /// # Errors
    /// Fails if the format cannot express it.
    pub fn labelled_buckets<'v, const N: usize>(
        &mut self,
        of: &Metric,
        values: impl IntoIterator<Item = ([Label<'v>; N], &'v Buckets)>,
    ) -> fmt::Result {
        let values = values.into_iter();
        self.family(of, values.map(|(labels, value)| (labels, Shown(value))))
    }

    fn metric(&mut self, of: &Metric, metric: &impl EncodeMetric) -> fmt::Result {
        let encoder = self.0.encode_descriptor(of.name, of.help, None, of.kind)?;
        metric.encode(encoder)
    }

    fn family<'v, const N: usize, M: EncodeMetric>(
        &mut self,
        of: &Metric,
        values: impl Iterator<Item = ([Label<'v>; N], M)>,
    ) -> fmt::Result {
        let mut encoder = self.0.encode_descriptor(of.name, of.help, None, of.kind)?;
        for (labels, metric) in values {
            metric.encode(encoder.encode_family(&labels)?)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Parses the value of the only label.
    fn label_value(line: &str) -> Option<String> {
        let mut rest = line.strip_prefix("build{name=\"")?.chars();
        let mut value = String::new();
        loop {
            match rest.next()? {
                '"' => break,
                '\\' => value.push(match rest.next()? {
                    'n' => '\n',
                    char @ ('\\' | '"') => char,
                    _ => return None,
                }),
                char => value.push(char),
            }
        }
        (rest.as_str() == "} 1.0").then_some(value)
    }

    proptest! {
        #[test]
        fn a_label_may_have_any_value(value in "[a-z\"\\\\\n{},= é]{0,12}") {
            let build = Metric { name: "build", kind: MetricType::Gauge, help: "help" };
            let name = value.clone();
            let page = text(move |page| page.gauges(&build, [([("name", name.as_str())], 1.0)]));
            let page = page.unwrap();
            let mut samples = page.lines().filter(|line| !line.starts_with('#'));
            prop_assert_eq!(samples.next().and_then(label_value), Some(value), "{}", page);
            prop_assert_eq!(samples.next(), None);
        }
    }
}
