//! Calls to openraft that depend on its view of the log. Each first hands over the entries of the fast path (`raft/tail.rs`).

use openraft::errors::RaftError;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};

use super::Handle;
use crate::machine::ShardStore;
use crate::raft::log::ReplicaLog;
use crate::raft::tail::{End, prepend};
use crate::raft::types::{LogId, TypeConfig, Vote};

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

/// As [`catch_up`], and truncates the log at a snapshot's `last` entry if it conflicts there.
///
/// openraft would truncate from this replica's own commit index. A crash before the install could then undo committed membership
/// changes, and let the replica vote in a configuration that no longer overlaps the current one.
pub(super) async fn prepare_install<'a, S: ShardStore>(
    raft: &Handle<S>,
    log: &'a ReplicaLog,
    vote: Vote,
    last: Option<LogId>,
) -> Result<Call<'a>, RaftError<TypeConfig>> {
    let call = catch_up(raft, log).await?;
    if last.is_some_and(|last| log.last_index() >= Some(last.index)) {
        raft.append_entries(Request { vote, prev_log_id: last, entries: Vec::new(), leader_commit: None }).await?;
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
