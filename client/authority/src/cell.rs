//! Calls all validators of a cell and waits for two that agree.

use std::collections::HashSet;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use thermocline_proto::authority::v1::Signed;
use thermocline_proto::authority::v1::authority_client::AuthorityClient;
use thermocline_proto::authority::v1::authority_restore_client::AuthorityRestoreClient;
use thermocline_security::{Authenticated, Dialer};
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Status};

use crate::validation::{Invalid, require};
use crate::{Error, Link, MAX_MESSAGE_BYTES, VALIDATORS};

const MAX_REASON_CHARS: usize = 200;

pub(crate) type Stub = AuthorityClient<Authenticated>;

/// The addresses and connections of a cell's validators.
#[derive(Debug)]
pub(crate) struct Cell(Vec<(String, Link)>);

impl Cell {
    pub(crate) fn new(addresses: &[String], dialer: &Dialer) -> Result<Self, Invalid> {
        let distinct = addresses.iter().collect::<HashSet<_>>().len();
        require(
            addresses.len() == VALIDATORS && distinct == VALIDATORS,
            "a cell has four distinct validator addresses",
        )?;
        let link = |address: &String| Ok((address.clone(), Link::new(address, dialer)?));
        addresses.iter().map(link).collect::<Result<_, _>>().map(Self)
    }

    pub(crate) fn stubs(&self) -> Vec<(String, Stub)> {
        self.0.iter().map(|(address, link)| (address.clone(), stub(link.channel()))).collect()
    }

    /// Returns the first two responses that agree.
    pub(crate) async fn agree<S, T, F: Future<Output = Result<T, Status>>>(
        &self,
        deadline: Instant,
        stub: fn(Authenticated) -> S,
        call: impl Fn(S) -> F,
        agree: fn(&T, &T) -> bool,
    ) -> Result<[T; 2], Error> {
        let mut calls = FuturesUnordered::new();
        for (index, (_, link)) in self.0.iter().enumerate() {
            let call = call(stub(link.channel()));
            calls.push(async move { (index, call.await) });
        }
        let mut outcomes = vec!["timed out".to_owned(); self.0.len()];
        let (mut responses, mut codes) = (Vec::new(), HashSet::new());
        while let Ok(Some((index, result))) = timeout_at(deadline, calls.next()).await {
            match result {
                Ok(response) => {
                    if let Some(other) = responses.iter().position(|other| agree(other, &response)) {
                        return Ok([responses.swap_remove(other), response]);
                    }
                    responses.push(response);
                    outcomes[index] = "answered".to_owned();
                }
                Err(status) if is_permanent(status.code()) && !codes.insert(status.code()) => {
                    return Err(Error::Refused { code: status.code(), message: reason(&status) });
                }
                Err(status) => outcomes[index] = reason(&status),
            }
        }
        let lines = self.0.iter().zip(outcomes).map(|((address, _), outcome)| format!("{address}: {outcome}"));
        Err(Error::Unavailable { details: lines.collect::<Vec<_>>().join("; ") })
    }
}

pub(crate) fn stub(channel: Authenticated) -> Stub {
    AuthorityClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES)
}

pub(crate) fn restore_stub(channel: Authenticated) -> AuthorityRestoreClient<Authenticated> {
    AuthorityRestoreClient::new(channel)
}

/// The keys must differ, because a validator can relay another's response.
pub(crate) fn same_payload(a: &Signed, b: &Signed) -> bool {
    a.public_key != b.public_key && a.payload == b.payload
}

pub(crate) fn nonce() -> Result<Bytes, Error> {
    Ok(Bytes::copy_from_slice(&crate::signing::random()?))
}

const fn is_permanent(code: Code) -> bool {
    matches!(code, Code::InvalidArgument | Code::PermissionDenied | Code::Unauthenticated | Code::Unimplemented)
}

/// The text comes from an untrusted validator, and ends up in logs and terminals.
fn reason(status: &Status) -> String {
    if status.code() == Code::Unimplemented {
        return "the address is not the client port of a validator, or its version is too old".to_owned();
    }
    status.message().chars().filter(|char| !char.is_control()).take(MAX_REASON_CHARS).collect()
}
