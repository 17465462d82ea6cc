//! The background tasks of a cluster member.

pub(crate) mod fitness;
pub(crate) mod greeting;
mod hinting;
mod negotiation;
mod warming;

use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::cluster::{Cluster, integrity, pause};
use crate::meta::{publishing, sweeping};
use crate::statistics::{counts, figures};

impl Cluster {
    /// Finds the others and tells where shards are, until the token is cancelled.
    pub fn run(self: &Arc<Self>, tasks: &mut JoinSet<()>, stop: &CancellationToken) {
        let mut spawn = |name: &'static str, task: fn(Arc<Self>, CancellationToken) -> BoxFuture<'static, ()>| {
            let (cluster, stop) = (Arc::clone(self), stop.clone());
            tasks.spawn(self.host.upkeep().clone().go_on(name, move || task(Arc::clone(&cluster), stop.clone())));
        };
        spawn("greetings", |this, stop| Box::pin(greeting::greet(this, stop)));
        spawn("figures", |this, stop| Box::pin(figures::measure(this.host.clone(), this.figures.clone(), stop)));
        spawn("counts", |this, stop| {
            Box::pin(counts::run(this.host.clone(), this.figures.clone(), this.counts.clone(), stop))
        });
        spawn("fitness", |this, stop| Box::pin(fitness::announce(this, stop)));
        spawn("index", |this, stop| {
            Box::pin(
                async move { publishing::publish(&this.host, &this.book, &this.router, &this.directory, stop).await },
            )
        });
        spawn("integrity", |this, stop| Box::pin(integrity::watch(this, stop)));
        spawn("pauses", |this, stop| Box::pin(pause::watch(this, stop)));
        spawn("sweeping", |this, stop| Box::pin(sweeping::sweep(this.host.clone(), this.directory.clone(), stop)));
        spawn("heat", |this, stop| Box::pin(warming::warm(this, stop)));
        spawn("hints", |this, stop| Box::pin(hinting::send_hints(this, stop)));
        spawn("features", |this, stop| Box::pin(negotiation::negotiate(this, stop)));
    }
}
