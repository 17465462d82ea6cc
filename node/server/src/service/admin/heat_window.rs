//! A `Heat` call with a window: it waits that long, and returns a sample of the accesses in that time.

use std::time::Duration;

use thermocline_engine::heat::{AccessEvent, AccessKind, ServedBy};
use thermocline_engine::{Engine, TierReport};
use thermocline_proto::v1;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use super::{AdminService, Answer};
use crate::security::Caller;
use crate::service::{deadline, limits};

const MAX_MILLIS: usize = 10_000;

impl AdminService {
    pub(super) async fn sample_heat(&self, request: Request<v1::HeatRequest>) -> Answer<v1::HeatResponse> {
        let window_ms = request.get_ref().window_ms;
        limits::at_most("window_ms", "milliseconds", window_ms as usize, MAX_MILLIS)?;
        let deadline = deadline::of(request.metadata());
        let caller = Caller::restricted(&request);
        let (window, opened) = self.call(deadline, |engine| Ok((engine.open_heat_window(), Instant::now()))).await?;
        let window = window.ok_or_else(|| Status::resource_exhausted("too many heat recordings are running"))?;
        let wait = tokio::time::sleep(Duration::from_millis(u64::from(window_ms)));
        self.stop.run_until_cancelled(wait).await.ok_or_else(|| Status::unavailable("the node is stopping"))?;
        let close = move |engine: &Engine| {
            let events = engine.close_heat_window(window);
            let (elapsed, tiers) = (opened.elapsed(), engine.stats().tiers);
            let samples = events.into_iter().map(|event| sample(event, elapsed, &tiers)).collect();
            Ok(v1::HeatResponse { window_ms, samples, ..v1::HeatResponse::default() })
        };
        let mut response = Response::new(self.call(deadline, close).await?);
        if let Some(caller) = caller {
            caller.redact_heat(response.get_mut());
        }
        Ok(response)
    }
}

fn sample(event: AccessEvent, window: Duration, tiers: &[TierReport]) -> v1::AccessSample {
    let tier = match event.kind {
        AccessKind::Read(ServedBy::Tier(index)) => tiers.get(usize::from(index)),
        _ => None,
    };
    v1::AccessSample {
        per_second: f64::from(event.weight) / window.as_secs_f64(),
        write: event.kind == AccessKind::Write,
        tier: tier.map(|tier| tier.name.clone()).unwrap_or_default(),
        key: event.key.into_vec().into(),
    }
}
