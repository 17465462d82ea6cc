//! Sends a node the settings that it can change while it runs. Each call returns the generation in effect.

use thermocline_proto::v1;
use thermocline_security::Dialer;

use crate::watch::{self, CALL};

pub(super) async fn set_policy(dialer: &Dialer, uri: &str, policy: &v1::Policy) -> Result<u64, String> {
    let mut client = watch::admin_with(dialer, uri).map_err(|error| error.to_string())?;
    let call = client.set_policy(v1::SetPolicyRequest { policy: Some(policy.clone()) });
    match tokio::time::timeout(CALL, call).await {
        Ok(Ok(answer)) => Ok(answer.into_inner().generation),
        Ok(Err(status)) => Err(status.message().to_owned()),
        Err(_) => Err(format!("no response within {CALL:?}")),
    }
}

pub(super) async fn set_tiers(dialer: &Dialer, uri: &str, request: &v1::SetTiersRequest) -> Result<u64, String> {
    let mut client = watch::admin_with(dialer, uri).map_err(|error| error.to_string())?;
    match tokio::time::timeout(CALL, client.set_tiers(request.clone())).await {
        Ok(Ok(answer)) => Ok(answer.into_inner().generation),
        Ok(Err(status)) => Err(status.message().to_owned()),
        Err(_) => Err(format!("no response within {CALL:?}")),
    }
}
