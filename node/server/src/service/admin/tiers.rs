//! SetTiers: what a running tier can change. All of the request is checked before any of it is applied.

use std::sync::atomic::Ordering;

use thermocline_engine::{Engine, EngineError, Medium, TierReport, TierSettings};
use thermocline_proto::v1;
use tokio::time::Instant;
use tonic::Status;

use super::AdminService;
use crate::config::{ConfigError, ProfileUpdate};
use crate::service::Rejection;

/// Applies the settings of the tiers that are open; says which are not.
pub(super) async fn set(
    service: &AdminService,
    deadline: Option<Instant>,
    request: v1::SetTiersRequest,
) -> Result<v1::SetTiersResponse, Status> {
    let in_force = service.facade.tiers_generation.load(Ordering::Relaxed);
    if request.generation < in_force {
        return Err(Status::failed_precondition(format!(
            "tiers generation {} is older than the current generation {in_force}",
            request.generation
        )));
    }
    let generation = request.generation;
    let tiers = service.call(deadline, |engine| Ok(engine.stats().tiers)).await?;
    let plan = plan(&tiers, &request.tiers)?;
    let profiles = profiles(&tiers, &request.tiers).map_err(|error| Status::invalid_argument(error.to_string()))?;
    let changes = plan.changes;
    service
        .call(deadline, move |engine| {
            changes.into_iter().try_for_each(|(name, settings)| engine.set_tier_settings(&name, settings))?;
            // After the sizes, to which write buffers are fitted.
            apply_profiles(engine, &profiles)
        })
        .await?;
    if let Some(cluster) = &service.facade.cluster {
        cluster.host.limit_logs(service.call(deadline, |engine| Ok(thermocline_cluster::log_room(engine))).await?);
    }
    for setting in request.tiers.iter().filter(|setting| tiers.iter().any(|open| open.name == setting.name)) {
        let price = setting.cost_per_gib_month.map(|price| (setting.name.clone(), price));
        service.facade.metrics.tier_prices.lock().extend(price);
    }
    service.facade.tiers_generation.fetch_max(generation, Ordering::Relaxed);
    service.facade.changed();
    tracing::info!(generation, "applied new tier settings");
    Ok(v1::SetTiersResponse { generation, needs_restart: plan.needs_restart })
}

/// What to change, and what only a restart can.
#[derive(Debug, PartialEq)]
struct Plan {
    changes: Vec<(String, TierSettings)>,
    needs_restart: Vec<String>,
}

fn plan(open: &[TierReport], wanted: &[v1::TierSetting]) -> Result<Plan, Rejection> {
    let mut plan = Plan { changes: Vec::new(), needs_restart: Vec::new() };
    for (index, setting) in wanted.iter().enumerate() {
        check(&format!("tiers[{index}]"), setting)?;
        match open.iter().find(|tier| tier.name == setting.name) {
            Some(tier) => {
                let settings = settings(&tier.settings, setting);
                plan.changes.push((tier.name.clone(), settings));
            }
            None => plan.needs_restart.push(format!("tiers[{index}]: the tier {} is not open", setting.name)),
        }
    }
    Ok(plan)
}

/// The profile that a request states for an open tier.
#[derive(Debug)]
struct StatedProfile {
    tier: String,
    medium: Medium,
    update: ProfileUpdate,
}

fn profiles(open: &[TierReport], wanted: &[v1::TierSetting]) -> Result<Vec<StatedProfile>, ConfigError> {
    let mut profiles = Vec::new();
    for (index, setting) in wanted.iter().enumerate().filter(|(_, setting)| !setting.profile.is_empty()) {
        let update = ProfileUpdate::parse(&setting.profile, &format!("tiers[{index}].profile"))?;
        if let Some(tier) = open.iter().find(|tier| tier.name == setting.name) {
            profiles.push(StatedProfile { tier: tier.name.clone(), medium: tier.medium, update });
        }
    }
    Ok(profiles)
}

/// The first profile with `backgroundJobs` sets them for the node. If none has it, the configuration file's value applies again.
fn apply_profiles(engine: &Engine, profiles: &[StatedProfile]) -> Result<(), EngineError> {
    if profiles.is_empty() {
        return Ok(());
    }
    for StatedProfile { tier, medium, update } in profiles {
        let (profile, codecs) = update.on(*medium);
        engine.set_tier_profile_with(tier, profile, &codecs)?;
    }
    engine.set_background_jobs(profiles.iter().find_map(|stated| stated.update.background_jobs))
}

fn check(field: &str, setting: &v1::TierSetting) -> Result<(), Rejection> {
    let unknown = |name: &str, actual: String, allowed: &str| {
        Err(Rejection::Unknown { field: format!("{field}.{name}"), actual, allowed: allowed.to_owned() })
    };
    if setting.name.is_empty() {
        return Err(Rejection::Missing { field: format!("{field}.name"), allowed: "specify a tier name" });
    }
    if setting.size_bytes < 1 << 20 {
        return unknown("size_bytes", setting.size_bytes.to_string(), "at least 1 MiB");
    }
    if let Some(price) = setting.cost_per_gib_month.filter(|price| !(0.0..=1e6).contains(price)) {
        return unknown("cost_per_gib_month", price.to_string(), "0 to 1000000");
    }
    let (low, high) = (setting.low_watermark, setting.high_watermark);
    if !(high > 0.0 && high <= 1.0) {
        return unknown("high_watermark", high.to_string(), "more than 0, at most 1");
    }
    if !(low > 0.0 && low < high) {
        return unknown("low_watermark", low.to_string(), "more than 0, less than high_watermark");
    }
    Ok(())
}

/// A reserve that was never stated goes with the size, as at the start; one that was stated stays.
fn settings(now: &TierSettings, setting: &v1::TierSetting) -> TierSettings {
    let default_of = |size| TierSettings::of_size(size).reserve_bytes;
    let stated = now.reserve_bytes != default_of(now.size_bytes);
    let throttle = setting.throttle_bytes_per_second;
    TierSettings {
        size_bytes: setting.size_bytes,
        reserve_bytes: if stated { now.reserve_bytes } else { default_of(setting.size_bytes) },
        high_watermark: setting.high_watermark,
        low_watermark: setting.low_watermark,
        throttle_bytes_per_second: (throttle > 0).then_some(throttle),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;

    fn setting() -> v1::TierSetting {
        v1::TierSetting {
            name: "hot".to_owned(),
            size_bytes: 2 << 30,
            high_watermark: 0.9,
            low_watermark: 0.5,
            throttle_bytes_per_second: 0,
            profile: String::new(),
            cost_per_gib_month: None,
        }
    }

    #[test]
    fn a_reserve_follows_the_size_unless_it_was_stated() {
        let now = TierSettings::of_size(1 << 30);
        assert_eq!(settings(&now, &setting()).reserve_bytes, (2 << 30) / 20);
        let stated = TierSettings { reserve_bytes: 7 << 20, ..now };
        assert_eq!(settings(&stated, &setting()).reserve_bytes, 7 << 20);
    }

    #[test]
    fn numbers_that_contradict_themselves_are_refused_by_field() {
        let corpus = [
            (v1::TierSetting { name: String::new(), ..setting() }, "tiers[0].name"),
            (v1::TierSetting { size_bytes: 0, ..setting() }, "tiers[0].size_bytes"),
            (v1::TierSetting { cost_per_gib_month: Some(-1.0), ..setting() }, "tiers[0].cost_per_gib_month"),
            (v1::TierSetting { high_watermark: 1.1, ..setting() }, "tiers[0].high_watermark"),
            (v1::TierSetting { high_watermark: f64::NAN, ..setting() }, "tiers[0].high_watermark"),
            (v1::TierSetting { low_watermark: 0.9, ..setting() }, "tiers[0].low_watermark"),
        ];
        for (bad, field) in corpus {
            let message = plan(&[], &[bad]).unwrap_err().to_string();
            assert!(message.starts_with(field), "{field}: {message}");
        }
    }

    #[test]
    fn a_profile_that_is_not_allowed_is_refused_with_what_is() {
        let bad = v1::TierSetting { profile: "{filterBits: 99}".to_owned(), ..setting() };
        let message = profiles(&[], &[bad]).unwrap_err().to_string();
        assert!(message.contains("tiers[0].profile.filterBits") && message.contains("1 to 30"), "{message}");
    }

    #[test]
    fn a_tier_that_is_not_open_needs_a_restart() {
        let plan = plan(&[], &[setting()]).unwrap();
        assert!(plan.changes.is_empty());
        assert!(plan.needs_restart[0].contains("hot"));
    }
}
