//! Sends a node the settings that it can change while it runs. Each call returns the generation in effect.

use thermocline_proto::v1::{self, admin_client::AdminClient};
use thermocline_security::Dialer;

use crate::watch;

pub(super) async fn set_policy(dialer: &Dialer, uri: &str, policy: &v1::Policy) -> Result<u64, String> {
    let request = v1::SetPolicyRequest { policy: Some(policy.clone()) };
    let send = |channel| async move { AdminClient::new(channel).set_policy(request).await };
    Ok(watch::call(dialer, uri, send).await?.generation)
}

pub(super) async fn set_tiers(dialer: &Dialer, uri: &str, request: &v1::SetTiersRequest) -> Result<u64, String> {
    let send = |channel| async move { AdminClient::new(channel).set_tiers(request.clone()).await };
    Ok(watch::call(dialer, uri, send).await?.generation)
}
