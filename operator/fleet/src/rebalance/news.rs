//! Which of the planner's refusals are news. The planner repeats them in every round, and an event is a write to the home: a store at
//! rest, whose refusals stay as they are, must write nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use thermocline_planner::{Moment, RefusalKind, Refusals};

/// A refusal that comes and goes is told once in so long.
const AGAIN_AFTER: Duration = Duration::from_secs(60);
/// One that was made in every round for so long does not pass by itself, whatever its kind.
const LASTS_AFTER: Duration = Duration::from_secs(300);

/// When the refusals of each kind were told.
#[derive(Debug, Default)]
pub struct RefusalNews(BTreeMap<RefusalKind, Moment>);

impl RefusalNews {
    /// Takes in the refusals of a round; the kinds that are to be told now.
    pub fn of(&mut self, refusals: &Refusals, now: Moment) -> Vec<RefusalKind> {
        self.0.retain(|kind, told| refusals.count(*kind) > 0 || now.since(*told) < AGAIN_AFTER);
        let kinds = refusals.iter().map(|(kind, ..)| kind);
        let news: Vec<_> = kinds.filter(|kind| !is_wished(*kind) && !self.0.contains_key(kind)).collect();
        self.0.extend(news.iter().map(|kind| (*kind, now)));
        news
    }

    /// Whether a refusal was told long ago and is still made: its event expires, so the status is to say it.
    #[must_use]
    pub fn lasts(&self, kind: RefusalKind, now: Moment) -> bool {
        self.0.get(&kind).is_some_and(|told| now.since(*told) >= LASTS_AFTER)
    }
}

/// Whether the policy asks for just this, and nothing is wrong meanwhile.
const fn is_wished(kind: RefusalKind) -> bool {
    matches!(kind, RefusalKind::Paused | RefusalKind::Disabled | RefusalKind::TooYoung)
}

#[cfg(test)]
mod tests {
    use thermocline_planner::{Refusal, ShardId};

    use super::*;

    const NO_LEADER: Refusal = Refusal::NoLeader { shard: ShardId(1) };

    /// The seconds at which something is told, of rounds at these seconds that make the refusal or do not.
    fn told(refusal: &Refusal, rounds: &[(u64, bool)]) -> Vec<u64> {
        let mut news = RefusalNews::default();
        let tells = |(second, refused): &&(u64, bool)| {
            let mut refusals = Refusals::default();
            refusals.add_many(refusal.clone(), u64::from(*refused));
            !news.of(&refusals, Moment(second * 1000)).is_empty()
        };
        rounds.iter().filter(tells).map(|(second, _)| *second).collect()
    }

    #[test]
    fn a_refusal_that_lasts_is_told_once() {
        assert_eq!(told(&NO_LEADER, &[(0, true), (1, true), (61, true), (4000, true)]), [0]);
    }

    #[test]
    fn a_refusal_that_comes_and_goes_is_told_once_a_minute() {
        assert_eq!(told(&NO_LEADER, &[(0, true), (1, false), (2, true), (61, false), (62, true)]), [0, 62]);
    }

    #[test]
    fn a_refusal_lasts_after_five_minutes_and_until_it_is_no_longer_made() {
        let (mut news, mut refusals) = (RefusalNews::default(), Refusals::default());
        refusals.add(NO_LEADER);
        let rounds = [(0, &refusals), (299, &refusals), (300, &refusals), (301, &Refusals::default())];
        let lasts = rounds.map(|(second, refusals)| {
            news.of(refusals, Moment(second * 1000));
            news.lasts(RefusalKind::NoLeader, Moment(second * 1000))
        });
        assert_eq!(lasts, [false, false, true, false]);
    }

    #[test]
    fn shards_that_wait_to_be_merged_are_no_news() {
        let young = Refusal::TooYoung { shard: ShardId(1), left: Duration::from_secs(3600) };
        assert_eq!(told(&young, &[(0, true)]), [0; 0]);
    }
}
