//! Checks a restore and pins its source, before the cluster changes.

use futures::TryStreamExt;
use futures::future::BoxFuture;
use jiff::Timestamp;
use thermocline_proto::v1::{ClusterDescription, RestoreState};

use super::loads::Loads;
use super::selection::{KeyChoice, Selection};
use super::source::SourceChoice;
use super::survey::Survey;
use super::target::Target;
use super::{destination, report};
use crate::cluster::{Cluster, unfinished_restores};
use crate::error::{Error, Result, chain};
use crate::image::Image;
use crate::manifest::Summary;
use crate::pin::{Pin, Stage};
use crate::repository::Repository;

/// What to restore. The default resumes an unfinished restore, or restores the newest backup into an empty cluster.
#[doc(hidden)]
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct RestoreOptions {
    pub source: SourceChoice,
    pub keys: KeyChoice,
    /// First deletes the destination's keys.
    pub replace: bool,
    /// Deletes them even if the source does not seem to fit.
    pub skip_space_check: bool,
    /// The restore is that of `spec.restoreFrom`, whose fields the warnings name in place of flags.
    pub is_declared: bool,
    /// The process runs within a node's memory limit, so it loads few shards at once. So does a declared restore.
    pub shares_memory: bool,
}

/// A restore that has passed its checks, and has not changed the cluster yet.
#[doc(hidden)]
pub struct RestorePlan<'a> {
    pub(super) target: Target<'a>,
    pub(super) repository: &'a Repository,
    pub(super) clock: fn() -> Timestamp,
    pub(super) image: Image,
    pub(super) selection: Selection,
    pub(super) options: RestoreOptions,
    pub(super) summary: Summary,
    pub(super) state: RestoreState,
    /// Whether the cluster already has an unfinished restore of the destination.
    pub(super) has_begun: bool,
    /// Empty without a dry run.
    pub(super) survey: Survey,
    pub(super) warnings: Vec<String>,
    /// `None` if the repository is read-only.
    pub(super) pin: Option<Pin>,
}

impl<'a> RestorePlan<'a> {
    /// For a part of the keys, or with `replace`, it reads and verifies all records to be restored.
    ///
    /// # Errors
    /// If the source is missing, damaged or too large, keys are in the way, or a request fails for too long.
    pub async fn new(
        cluster: &'a Cluster,
        repository: &'a Repository,
        options: RestoreOptions,
        clock: fn() -> Timestamp,
    ) -> Result<Self> {
        Self::new_boxed(cluster, repository, options, clock).await
    }

    /// Boxed, so that it is compiled here and not again in each crate that awaits it.
    #[inline(never)]
    fn new_boxed(
        cluster: &'a Cluster,
        repository: &'a Repository,
        options: RestoreOptions,
        clock: fn() -> Timestamp,
    ) -> BoxFuture<'a, Result<Self>> {
        Box::pin(async move {
            let mut pin = None;
            match Box::pin(Self::prepare(cluster, repository, options, clock, &mut pin)).await {
                Ok(plan) => Ok(Self { pin, ..plan }),
                Err(error) => {
                    if let Some(pin) = pin {
                        pin.release().await;
                    }
                    Err(error)
                }
            }
        })
    }

    async fn prepare(
        cluster: &'a Cluster,
        repository: &'a Repository,
        options: RestoreOptions,
        clock: fn() -> Timestamp,
        pin: &mut Option<Pin>,
    ) -> Result<Self> {
        let (selection, description) = (Selection::new(&options.keys)?, cluster.describe().await?);
        let mut warnings = limitations(&options.keys, &description)?;
        let target = Target::new(cluster, &description, selection.destination.clone());
        let (unfinished, suffix) = (unfinished(&description, &selection), selection.id_suffix());
        let continued = unfinished.and_then(|state| options.source.continuing(state, options.replace));
        let resumed = unfinished.filter(|_| continued.is_some() && !options.replace);
        let choice = continued.as_ref().unwrap_or(&options.source);
        let history = choice.read_history(repository).await?;
        let begun = resumed.and_then(|state| state.backup_id.strip_suffix(&suffix));
        let source = choice.resolve(&history, begun, &description.cluster_id)?;
        match Pin::write(&repository.store, &target.pin_holder(), &source.base, Stage::Planning).await {
            Ok(written) => *pin = Some(written),
            Err(error) => warnings
                .push(format!("the backup is not protected from deletion during the restore: {}", chain(&error))),
        }
        let image = Box::pin(repository.image(&source)).await?;
        let summary = image.manifest.summary.clone();
        let latest = if options.is_declared { "restoreFrom.latest" } else { "--at latest" };
        warnings.extend(options.source.omissions(&history, &summary, latest));
        let state = RestoreState {
            backup_name: choice.name(&source),
            backup_id: format!("{}{suffix}", summary.id),
            keys: description.unfinished.is_some().then(|| selection.destination.clone()),
            requested: options.source.request(),
            ..RestoreState::default()
        };
        let (has_begun, survey) = (unfinished.is_some(), Survey::default());
        let mut plan = Self {
            target,
            repository,
            clock,
            image,
            selection,
            options,
            summary,
            state,
            has_begun,
            survey,
            warnings,
            pin: None,
        };
        if plan.options.replace {
            plan.dry_run().await?;
            plan.check_replacement().await?;
        } else if !plan.selection.is_all() {
            plan.resume_if_occupied(unfinished).await?;
            plan.dry_run().await?;
        }
        Ok(plan)
    }

    /// The source. For a part of the keys, or with `replace`, it counts exactly the records to be restored.
    #[must_use]
    pub const fn summary(&self) -> &Summary {
        &self.summary
    }

    /// What the restore leaves out, cannot bring back or cannot guarantee.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// The number of keys that `replace` would delete now, and whether that is only a lower bound.
    ///
    /// # Errors
    /// If the cluster fails for too long.
    pub async fn existing_keys(&self) -> Result<(u64, bool)> {
        match self.target.count_keys().await {
            // Corrupt keys are a reason to replace them.
            Err(Error::Cluster { status, .. }) if status.code() == tonic::Code::DataLoss => Ok((0, true)),
            counted => counted.map(|found| (found.keys, found.truncated)),
        }
    }

    /// Unpins the source of a plan that will not run.
    pub async fn cancel(self) {
        if let Some(pin) = self.pin {
            pin.release().await;
        }
    }

    pub(super) fn now_ms(&self) -> u64 {
        u64::try_from((self.clock)().as_millisecond()).unwrap_or(0)
    }

    /// The destination may have keys only from an earlier attempt of this restore.
    async fn resume_if_occupied(&mut self, unfinished: Option<&RestoreState>) -> Result<()> {
        if self.target.count_keys().await?.keys == 0 {
            return Ok(());
        }
        let Some(stored) = unfinished.filter(|stored| stored.backup_id == self.state.backup_id) else {
            let keys = &self.selection.destination;
            let other = if keys.prefix.is_empty() { "narrow the range" } else { "choose another with --as" };
            return Err(Error::Refused(format!("the cluster has {keys}; {other}, or delete them with --replace")));
        };
        self.state = RestoreState { keys: self.state.keys.take(), ..stored.clone() };
        Ok(())
    }

    async fn dry_run(&mut self) -> Result<()> {
        for range in self.selection.hashed_ranges() {
            let mut batches = self.image.records(range);
            while let Some(batch) = batches.try_next().await? {
                self.selection.learn_names(&batch)?;
            }
        }
        let (monitor, now_ms) = (&self.repository.store.monitor, self.now_ms());
        for range in self.selection.ranges() {
            let mut loads = Loads::new(&self.image, &self.selection, range, 1);
            while let Some(load) = loads.next().await? {
                self.survey.add(load.records, now_ms);
                report(monitor, self.survey.records, self.summary.records);
            }
        }
        if self.survey.records == 0 && !self.selection.is_all() {
            let (name, keys) = (&self.state.backup_name, &self.selection.source);
            return Err(Error::NoBackup(format!("the backup {name} has no {keys}")));
        }
        self.summary.records = self.survey.records;
        self.summary.bytes = self.survey.bytes;
        report(monitor, 0, self.summary.records);
        Ok(())
    }

    async fn check_replacement(&self) -> Result<()> {
        // A node of an earlier release does not know what the delete would free.
        if self.state.keys.is_some()
            && let Some(cleared) = self.target.placement_when_cleared().await?
        {
            self.survey.check_clocks(&cleared)?;
            if !self.options.skip_space_check {
                self.survey.check_space(&cleared)?;
            }
        }
        Ok(())
    }
}

/// The unfinished restore of this selection. That of a prefix may be from an earlier release, which lists none.
fn unfinished<'a>(description: &'a ClusterDescription, selection: &Selection) -> Option<&'a RestoreState> {
    let listed = unfinished_restores(description).filter(|state| destination(state) == selection.destination);
    let unlisted =
        description.prefix_restore.iter().filter(|state| !selection.is_all() && !state.done && state.keys.is_none());
    listed.chain(unlisted).find(|state| state.backup_id.ends_with(&selection.id_suffix()))
}

/// The warnings that do not depend on the source.
fn limitations(keys: &KeyChoice, description: &ClusterDescription) -> Result<Vec<String>> {
    let unfenced = "until all nodes are upgraded, a restore neither keeps clients away nor checks the free space";
    let unfenced = description.unfinished.is_none().then_some(unfenced);
    let left_out = match keys {
        KeyChoice::Range { .. } if unfenced.is_some() => {
            return Err(Error::Refused(
                "a node's version cannot restore a key range; finish the upgrade first".to_owned(),
            ));
        }
        KeyChoice::Range { stored: false, .. } => Some(
            "the range leaves out Redis databases 1 to 15, names that `scan` does not list, and function libraries",
        ),
        _ => None,
    };
    Ok(unfenced.into_iter().chain(left_out).map(str::to_owned).collect())
}
