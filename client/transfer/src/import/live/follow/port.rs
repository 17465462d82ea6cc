//! A connection to the cluster's Redis port that moves to the next node when it breaks.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use redis::{FromRedisValue, Pipeline, ServerError, Value, pipe};
use tokio::time::Instant;

use super::{
    super::server::{Connection, Server},
    error::{Error, Result, reply_text},
};
use crate::import::retry;

/// Why an attempt has failed.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Setback {
    /// It had no effect, and may succeed later.
    Busy(String),
    /// It may have taken effect, or may still.
    Unknown(String),
    /// It would fail again.
    Refused(String),
}

impl From<&ServerError> for Setback {
    fn from(error: &ServerError) -> Self {
        let text = reply_text(error);
        match error.code() {
            "TRYAGAIN" | "OOM" => Self::Busy(text),
            "ERR" if text.contains("the outcome of") || text.contains("the command ran") => Self::Unknown(text),
            _ => Self::Refused(text),
        }
    }
}

/// The reply, unless it is an error.
pub(super) fn successful(reply: Value) -> Result<Value, Setback> {
    match reply {
        Value::ServerError(error) => Err((&error).into()),
        reply => Ok(reply),
    }
}

/// Bounds the retries, from the first failure on.
pub(super) struct Retries {
    patience: Duration,
    deadline: Option<Instant>,
}

impl Retries {
    pub(super) async fn pause(&mut self, cause: String) -> Result<()> {
        let deadline = *self.deadline.get_or_insert_with(|| Instant::now() + self.patience);
        retry::pause(cause, deadline).await.map_err(Error::Unavailable)
    }
}

pub(super) struct Port {
    servers: Arc<[Server]>,
    /// Counts the failures, and so selects the server.
    turn: usize,
    connection: Option<Connection>,
    timeout: Duration,
    patience: Duration,
}

impl Port {
    /// `servers` must not be empty.
    pub(super) fn new(servers: Arc<[Server]>, timeout: Duration, patience: Duration) -> Self {
        Self { servers, turn: 0, connection: None, timeout: timeout.max(patience / 2), patience }
    }

    pub(super) const fn retries(&self) -> Retries {
        Retries { patience: self.patience, deadline: None }
    }

    /// Ends any `WATCH` and `MULTI`.
    pub(super) fn disconnect(&mut self) {
        self.connection = None;
        self.turn += 1;
    }

    /// Sends the commands once, and returns all of their replies.
    pub(super) async fn send(&mut self, commands: &Pipeline) -> Result<Vec<Value>, Setback> {
        let sent = self.try_send(commands).await;
        sent.inspect_err(|_| self.disconnect())
    }

    async fn try_send(&mut self, commands: &Pipeline) -> Result<Vec<Value>, Setback> {
        let connection = match &mut self.connection {
            Some(connection) => connection,
            none => {
                let connected = self.servers[self.turn % self.servers.len()].connect(self.timeout).await;
                none.insert(connected.map_err(|error| Setback::Busy(error.to_string()))?)
            }
        };
        connection.replies(commands).await.map_err(|failure| Setback::Unknown(failure.to_string()))
    }

    /// Sends one command once.
    pub(super) async fn call(&mut self, database: u8, words: &[Bytes]) -> Result<Value, Setback> {
        let mut commands = pipe();
        push(commands.cmd("SELECT").arg(database), words);
        self.send(&commands).await?.into_iter().try_fold(Value::Nil, |_, reply| successful(reply))
    }

    /// Repeats an idempotent command until it has a reply.
    pub(super) async fn request<T: FromRedisValue>(&mut self, database: u8, words: &[Bytes]) -> Result<T> {
        let mut retries = self.retries();
        loop {
            match self.call(database, words).await {
                Ok(reply) => {
                    return T::from_redis_value(reply).map_err(|error| Error::command(words, error.to_string()));
                }
                Err(Setback::Refused(reason)) => return Err(Error::command(words, reason)),
                Err(Setback::Busy(cause) | Setback::Unknown(cause)) => retries.pause(cause).await?,
            }
        }
    }
}

pub(super) fn push(commands: &mut Pipeline, words: &[Bytes]) {
    let mut command = redis::Cmd::new();
    for word in words {
        command.arg(word.as_ref());
    }
    commands.add_command(command);
}
