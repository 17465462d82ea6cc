//! `expire`: sets or removes a record's expiry.

use thermocline_client::{DisplayKey, Expiry};

use super::{Ended, put::print_version};
use crate::{
    CommandError,
    cli::ExpireArguments,
    context::{Context, typed_bytes},
};

pub(super) async fn run(context: &Context, arguments: &ExpireArguments) -> Ended {
    let key = typed_bytes(&arguments.key, arguments.base64, "key")?;
    let expiry = match (arguments.ttl, arguments.at) {
        (Some(ttl), _) => Expiry::After(ttl),
        (None, Some(time)) => Expiry::At(time.into()),
        (None, None) => Expiry::Never,
    };
    let version = context.connect().await?.set_expiry(key.clone(), expiry).await?;
    let missing = || CommandError::NotFound(format!("the key {} does not exist", DisplayKey(&key)));
    print_version(context, version.ok_or_else(missing)?)
}
