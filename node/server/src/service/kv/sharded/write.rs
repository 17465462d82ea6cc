//! Put, Delete and Write.

use bytes::Bytes;
use thermocline_proto::v1;
use thermocline_shard::operation::{Change, Update, plain};
use tokio::time::Instant;
use tonic::Status;

use super::{ShardPlane, check_key, context_of, request_id};
use crate::service::kv::write::parse;
use crate::service::{Rejection, limits};

impl ShardPlane {
    pub(super) async fn write_key(
        &self,
        header: Option<v1::RequestHeader>,
        deadline: Option<Instant>,
        key: Bytes,
        value: Option<Bytes>,
    ) -> Result<v1::WriteResponse, Status> {
        let (id, context) = (request_id(header.as_ref())?, context_of(header, deadline)?);
        check_key(&context, "key", &key)?;
        limits::value("value", value.as_deref().unwrap_or_default())?;
        let update = Update { conditions: Vec::new(), changes: vec![plain(key, value)] };
        Ok(self.store.update_plain(&context, update, id).await?)
    }

    pub(super) async fn write_batch(
        &self,
        request: v1::WriteRequest,
        deadline: Option<Instant>,
        is_bulk: bool,
    ) -> Result<v1::WriteResponse, Status> {
        let (id, context) = (request_id(request.header.as_ref())?, context_of(request.header, deadline)?);
        let mut update = update_of(request.conditions, request.mutations, None)?;
        for (number, change) in update.changes.iter_mut().enumerate() {
            change.bulk = is_bulk;
            limits::named(format_args!("mutations[{number}].key"), |name| check_key(&context, name, &change.key))?;
        }
        Ok(self.store.update_plain(&context, update, id).await?)
    }
}

/// Checks a batch. The records that it puts get `expiry`.
pub(crate) fn update_of(
    conditions: Vec<v1::Condition>,
    mutations: Vec<v1::Mutation>,
    expiry: Option<v1::Expiry>,
) -> Result<Update, Rejection> {
    let mutations = parse(conditions.clone(), mutations)?.mutations;
    let changes = mutations.into_iter().map(|(key, value)| Change { expiry, ..plain(key, value) });
    Ok(Update { conditions, changes: changes.collect() })
}
