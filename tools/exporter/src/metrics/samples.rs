// SPDX-License-Identifier: GPL-2.0-only
//! Collects the samples of one scrape in any order, and encodes them by family.

use std::collections::BTreeMap;
use std::fmt;

use cluster_rt::text::one_line;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::encoding::MetricEncoder;
use prometheus_client::encoding::NoLabelSet;
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

use super::families::Family;

type Labels = Vec<(&'static str, String)>;

#[derive(Debug)]
struct Sample {
    /// The sum, for a histogram.
    value: f64,
    buckets: Vec<(f64, u64)>,
}

/// A later sample replaces an earlier one with the same labels.
#[derive(Debug, Default)]
pub(super) struct Samples(BTreeMap<&'static str, (Family, BTreeMap<Labels, Sample>)>);

impl Samples {
    pub(super) fn set(&mut self, family: Family, labels: &[&str], value: impl Into<u64>) {
        self.insert(family, labels, value.into() as f64, Vec::new());
    }

    /// Sets a time, which is exposed in seconds, if it is known.
    pub(super) fn set_ms(&mut self, family: Family, labels: &[&str], ms: impl Into<Option<u64>>) {
        if let Some(ms) = ms.into() {
            self.insert(family, labels, ms as f64 / 1e3, Vec::new());
        }
    }

    /// `counts` is not cumulative, and has one more entry than `bounds`.
    pub(super) fn histogram(
        &mut self,
        family: Family,
        labels: &[&str],
        bounds: &[f64],
        counts: &[u64],
        sum: f64,
    ) {
        let bounds = bounds.iter().copied().chain([f64::INFINITY]);
        let buckets = bounds.zip(counts.iter().copied()).collect();
        self.insert(family, labels, sum, buckets);
    }

    fn insert(&mut self, family: Family, labels: &[&str], value: f64, buckets: Vec<(f64, u64)>) {
        debug_assert_eq!(family.labels.len(), labels.len(), "{family:?}");
        // Doubling backslashes keeps distinct names distinct.
        let values = labels.iter().map(|it| one_line(&it.replace('\\', r"\\")));
        let labels = family.labels.iter().copied().zip(values).collect();
        let (_, samples) = self.0.entry(family.id).or_insert((family, BTreeMap::new()));
        samples.insert(labels, Sample { value, buckets });
    }

    pub(super) fn into_text(self) -> String {
        let (mut registry, mut text) = (Registry::default(), String::new());
        registry.register_collector(Box::new(self));
        prometheus_client::encoding::text::encode(&mut text, &registry).expect("a string can grow");
        text
    }
}

impl Collector for Samples {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        for (family, samples) in self.0.values() {
            let name = family.name();
            let mut out = encoder.encode_descriptor(&name, family.help, None, family.kind)?;
            for (labels, sample) in samples {
                if labels.is_empty() {
                    sample.encode(family.kind, &mut out)?;
                } else {
                    sample.encode(family.kind, &mut out.encode_family(labels)?)?;
                }
            }
        }
        Ok(())
    }
}

impl Sample {
    fn encode(&self, kind: MetricType, out: &mut MetricEncoder) -> fmt::Result {
        if matches!(kind, MetricType::Histogram) {
            let count = self.buckets.iter().map(|it| it.1).sum();
            out.encode_histogram::<NoLabelSet>(self.value, count, &self.buckets, None)
        } else if matches!(kind, MetricType::Counter) {
            out.encode_counter::<NoLabelSet, _, f64>(&self.value, None)
        } else {
            out.encode_gauge(&self.value)
        }
    }
}
