//! Calls to openraft that depend on its view of the log. Each first hands over the entries of the fast path (`raft/tail.rs`).

use openraft::errors::RaftError;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};

use super::Handle;
use crate::machine::ShardStore;
use crate::raft::log::ReplicaLog;
use crate::raft::tail::{End, prepend};
use crate::raft::types::TypeConfig;

type Request = AppendEntriesRequest<TypeConfig>;
type Response = Result<AppendEntriesResponse<TypeConfig>, RaftError<TypeConfig>>;

/// Keeps the fast path closed until it is dropped.
pub(super) struct Call<'a> {
    log: &'a ReplicaLog,
    generation: u64,
    end: Option<End>,
}

impl<'a> Call<'a> {
    fn begin(log: &'a ReplicaLog) -> (Self, Option<Request>) {
        let (generation, unseen) = log.tail.lock().begin_call();
        (Self { log, generation, end: None }, unseen)
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        self.log.tail.lock().end_call(self.generation, self.end);
    }
}

/// Gives openraft the whole log. Its view stays current for as long as the result lives.
pub(super) async fn catch_up<'a, S: ShardStore>(
    raft: &Handle<S>,
    log: &'a ReplicaLog,
) -> Result<Call<'a>, RaftError<TypeConfig>> {
    let (call, unseen) = Call::begin(log);
    if let Some(unseen) = unseen {
        raft.append_entries(unseen).await?;
    }
    Ok(call)
}

/// Passes a leader's request to openraft, and opens the fast path if it reaches the end of the log.
pub(super) async fn append<S: ShardStore>(raft: &Handle<S>, log: &ReplicaLog, mut request: Request) -> Response {
    let (mut call, unseen) = Call::begin(log);
    if let Some(unseen) = unseen.and_then(|unseen| prepend(unseen, &mut request)) {
        raft.append_entries(unseen).await?;
    }
    let (leader, last) = (request.vote, request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id));
    let response = raft.append_entries(request).await?;
    let last = last.filter(|last| response.is_success() && log.last_index() == Some(last.index));
    call.end = last.map(|last| (leader, last));
    drop(call);
    Ok(response)
}
