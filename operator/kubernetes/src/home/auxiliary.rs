//! A cluster's objects of the auxiliary kinds.

use thermocline_crds::v1alpha1::Backup;
use thermocline_crds::{Auxiliary, AuxiliaryKind};

use super::objects::Ours;
use super::{HomeError, KubernetesHome};
use crate::cache::Watched;

impl KubernetesHome {
    pub(super) fn auxiliary_objects(&self) -> Vec<Auxiliary> {
        let mut all = self.auxiliary_in(&self.cache.users);
        all.extend(self.auxiliary_in(&self.cache.backups));
        all.extend(self.auxiliary_in(&self.cache.schedules));
        all
    }

    fn auxiliary_in<K: Ours + Into<Auxiliary>>(&self, cache: &Watched<K>) -> Vec<Auxiliary> {
        cache.of(&self.key()).iter().map(|object| K::clone(object).into()).collect()
    }

    pub(super) async fn make_auxiliary(&self, object: Auxiliary) -> Result<(), HomeError> {
        match object {
            Auxiliary::Backup(backup) => self.make(&self.cache.backups, &backup).await,
            other => Err(HomeError::NotOurs(format!("{}/{}", other.kind(), other.name()))),
        }
    }

    pub(super) async fn remove_auxiliary(&self, kind: AuxiliaryKind, name: &str) -> Result<(), HomeError> {
        match kind {
            AuxiliaryKind::Backup => self.remove::<Backup>(name).await,
            _ => Err(HomeError::NotOurs(format!("{kind}/{name}"))),
        }
    }

    pub(super) async fn update_auxiliary_status(&self, object: Auxiliary) -> Result<(), HomeError> {
        match object {
            Auxiliary::StorageUser(user) => self.tell(&self.cache.users, &user).await,
            Auxiliary::Backup(backup) => self.tell(&self.cache.backups, &backup).await,
            Auxiliary::BackupSchedule(schedule) => self.tell(&self.cache.schedules, &schedule).await,
            other => Err(HomeError::NotOurs(format!("{}/{}", other.kind(), other.name()))),
        }
    }
}
