//! A gauge with labels that is filled for one answer. The library's own keeps a copy of its description for each set of labels, a KiB
//! with all that belongs to it, and an answer has sixteen of those for each store.

use std::collections::HashMap;

use prometheus::core::Desc;
use prometheus::proto::{Gauge, LabelPair, Metric, MetricFamily, MetricType};

/// The values of one gauge.
pub(super) struct Figure {
    pub(super) description: Desc,
    values: Vec<Metric>,
}

impl Figure {
    /// One without values.
    pub(super) fn new(name: &str, help: &str, labels: &[&str]) -> prometheus::Result<Self> {
        let labels = labels.iter().map(ToString::to_string).collect();
        Ok(Self { description: Desc::new(name.into(), help.into(), labels, HashMap::new())?, values: Vec::new() })
    }

    /// Adds the value of some labels, which are given in the order of their names and only once.
    pub(super) fn add(&mut self, labels: &[&str], value: f64) {
        let pair = |(name, value): (&String, &&str)| {
            let mut pair = LabelPair::default();
            pair.set_name(name.clone());
            pair.set_value((*value).to_owned());
            pair
        };
        let mut labels: Vec<_> = self.description.variable_labels.iter().zip(labels).map(pair).collect();
        labels.sort();
        let (mut metric, mut gauge) = (Metric::from_label(labels), Gauge::default());
        gauge.set_value(value);
        metric.set_gauge(gauge);
        self.values.push(metric);
    }

    /// As a registry gathers it.
    pub(super) fn into_family(self) -> MetricFamily {
        let mut family = MetricFamily::default();
        family.set_name(self.description.fq_name);
        family.set_help(self.description.help);
        family.set_field_type(MetricType::GAUGE);
        family.set_metric(self.values);
        family
    }
}
