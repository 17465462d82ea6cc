//! A cluster's objects of the auxiliary kinds.

use thermocline_crds::Auxiliary;

use super::objects::Ours;
use super::{HomeError, KubernetesHome};
use crate::cache::Watched;

impl KubernetesHome {
    pub(super) fn auxiliary_objects(&self) -> Vec<Auxiliary> {
        self.auxiliary_in(&self.cache.users)
    }

    fn auxiliary_in<K: Ours + Into<Auxiliary>>(&self, cache: &Watched<K>) -> Vec<Auxiliary> {
        cache.of(&self.key()).iter().map(|object| K::clone(object).into()).collect()
    }

    pub(super) async fn update_auxiliary_status(&self, object: Auxiliary) -> Result<(), HomeError> {
        match object {
            Auxiliary::StorageUser(user) => self.tell(&self.cache.users, &user).await,
            other => Err(HomeError::NotOurs(format!("{}/{}", other.kind(), other.name()))),
        }
    }
}
