//! A validator of the Authority layer as a [`Layer`].

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use prometheus::proto::MetricFamily;
use thermocline_authority::{Options, Service, Validator};
use thermocline_engine::Engine;
use thermocline_node_config::AuthorityConfig;
use thermocline_proto::authority::v1::ValidatorPhase;
use thermocline_proto::{TIERS_ARE_FULL, v1};
use thermocline_security::{Dialer, MemberRole};
use thermocline_system::space_of;
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use super::{Context, Layer, LayerError};
use crate::admission::AdmissionPool;
use crate::convert;
use crate::health::NodeHealth;
use crate::metrics::authority as table;
use crate::metrics::snapshot::Families;
use crate::security::keys;
use crate::service::kv::Counted;
use crate::service::limits::ARRIVAL;

/// The validator's directory under the node's root.
const DIRECTORY: &str = "authority";
/// The block store takes at most this fraction of its file system.
const BLOCK_STORE_DIVISOR: u64 = 16;
const PHASES: [(ValidatorPhase, &str); 5] = [
    (ValidatorPhase::Unjoined, "unjoined"),
    (ValidatorPhase::CatchingUp, "catching_up"),
    (ValidatorPhase::Active, "active"),
    (ValidatorPhase::Quarantined, "quarantined"),
    (ValidatorPhase::Halted, "halted"),
];

struct ValidatorLayer {
    validator: Arc<Validator>,
    service: Service,
    engine: Engine,
    tier_directories: Vec<PathBuf>,
    is_tiering_paused: bool,
    dialer: Dialer,
    requests: AdmissionPool,
    draining: CancellationToken,
}

pub(super) async fn open(context: &Context, config: &AuthorityConfig) -> Result<Arc<dyn Layer>, LayerError> {
    let (settings, engine) = (&context.configuration.settings, context.open_engine().await?);
    let mut options =
        Options::new(settings.node.clone(), config.cell.clone(), config.witness, settings.root.join(DIRECTORY));
    if let Some(space) = space_of(&settings.root) {
        options.max_block_store_bytes = options.max_block_store_bytes.min(space.total / BLOCK_STORE_DIVISOR);
    }
    options.retention = config.retention_seconds.map(|seconds| Duration::from_secs(seconds.get()));
    let records = engine.clone();
    let validator = spawn_blocking(|| Validator::open(options, records)).await??;
    Ok(Arc::new(ValidatorLayer {
        service: Service::new(Arc::clone(&validator), |extensions, query| keys::check(extensions.get(), query)),
        validator,
        engine,
        tier_directories: settings.tiers.iter().map(|tier| tier.path.clone()).collect(),
        is_tiering_paused: settings.engine_options(context.budget.engine).policy.paused,
        dialer: context.dialer.expecting(&[MemberRole::Validator]),
        requests: context.requests.clone(),
        draining: context.draining.clone(),
    }))
}

impl ValidatorLayer {
    fn storage_health(&self) -> NodeHealth {
        match self.engine.health().into() {
            NodeHealth::Serving if !self.validator.has_room() => NodeHealth::ReadOnly {
                reason: format!("{TIERS_ARE_FULL}, so it refuses shipments; raise the sizes of the pool's tiers"),
            },
            health => health,
        }
    }
}

#[tonic::async_trait]
impl Layer for ValidatorLayer {
    fn client_routes(&self, routes: Routes) -> Routes {
        routes
            .add_service(Counted::new(self.service.client_service(), self.requests.clone(), ARRIVAL))
            .add_service(Counted::new(self.service.restore_service(), self.requests.clone(), ARRIVAL))
    }

    fn admin_routes(&self, routes: Routes) -> Routes {
        self.service.admin_routes(routes)
    }

    fn health(&self) -> NodeHealth {
        let reason = match self.validator.phase() {
            ValidatorPhase::Active => return self.storage_health(),
            ValidatorPhase::Unjoined => "waiting for the operator to add this validator's key to its cell",
            ValidatorPhase::CatchingUp => "catching up with the other validators",
            ValidatorPhase::Quarantined => "the state diverged from the attested one, and is being rebuilt",
            ValidatorPhase::Halted => "no block is being finalized; three validators must be running and connected",
        };
        NodeHealth::NotServing { reason: reason.to_owned() }
    }

    fn metrics(&self) -> Vec<MetricFamily> {
        let (mut out, status, statistics) = (Families::default(), self.validator.status(), self.validator.statistics());
        for (phase, label) in PHASES {
            out.set(&table::PHASE, &[label], f64::from(status.phase() == phase));
        }
        for (definition, value) in [
            (table::EPOCH, status.membership.map_or(0, |membership| membership.epoch)),
            (table::HEIGHT, status.height),
            (table::ATTESTED_HEIGHT, status.attested.map_or(0, |checkpoint| checkpoint.height)),
            (table::QUARANTINED, status.quarantined.len() as u64),
            (table::OLDEST_HEIGHT, statistics.oldest_height),
            (table::MEMPOOL, statistics.mempool_bytes),
            (table::BLOCK_STORE, statistics.block_store_bytes),
            (table::CHANGES, statistics.changes),
            (table::NULLIFIED_VIEWS, statistics.nullified_views),
            (table::FAULTS, statistics.faults),
            (table::REBUILDS, statistics.rebuilds),
            (table::TRANSFERRED, statistics.transferred_bytes),
        ] {
            out.set(&definition, &[], value as f64);
        }
        for (tier, directory) in self.engine.stats().tiers.iter().zip(&self.tier_directories) {
            out.tier(tier, space_of(directory).map(|space| space.used_ratio()));
        }
        out.families
    }

    fn describe(&self, status: &mut v1::NodeStatus) {
        *status = convert::status(&self.engine.stats(), self.is_tiering_paused);
    }

    /// The validator stops when the drain begins, because its streams would hold the listeners open.
    async fn run(&self, stop: CancellationToken) -> Result<(), LayerError> {
        self.validator.run(&self.dialer, &self.draining).await?;
        stop.cancelled().await;
        let engine = self.engine.clone();
        Ok(spawn_blocking(|| engine.close()).await??)
    }
}
