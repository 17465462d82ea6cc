//! Finds the members in an area by reading the geohash cells that cover it.

use super::query::{Center, Order, Query, ResultOptions, Syntax};
use super::{coordinates_reply, distance_reply, locate, point_of, sphere};
use crate::args::Args;
use crate::collection::{Collection, Position, Score, Window};
use crate::error::{Error, Result};
use crate::handlers::sorted_sets::store_members;
use crate::layout::Type::SortedSet;
use crate::transaction::Transaction;
use crate::{Protocol, Reply};

const NO_SUCH_MEMBER: Error = Error::new("ERR could not decode requested zset member");

struct Match {
    position: Position,
    /// In the unit of the query.
    distance: f64,
}

impl Match {
    fn into_reply(self, options: &ResultOptions<'_>, protocol: Protocol) -> Reply {
        let Position { score, member } = self.position;
        if !options.has_details() {
            return Reply::Bulk(member);
        }
        let parts = [
            Some(Reply::Bulk(member)),
            options.with_distance.then(|| distance_reply(self.distance)),
            options.with_hash.then(|| Reply::Integer(score.value() as i64)),
            options.with_coordinates.then(|| coordinates_reply(point_of(score), protocol)),
        ];
        Reply::Array(parts.into_iter().flatten().collect())
    }

    fn into_stored(self, options: &ResultOptions<'_>) -> Position {
        if options.stores_distance {
            Position { score: Score::new(self.distance), ..self.position }
        } else {
            self.position
        }
    }
}

pub(super) fn run(tx: &mut Transaction<'_>, args: Args<'_>, syntax: Syntax, may_store: bool) -> Result<Reply> {
    let query = Query::parse(args, syntax, may_store)?;
    let (mut matches, options) = (find(tx, &query)?, &query.results);
    match options.order {
        Some(Order::Ascending) => matches.sort_by(|a, b| a.distance.total_cmp(&b.distance)),
        Some(Order::Descending) => matches.sort_by(|a, b| b.distance.total_cmp(&a.distance)),
        None => {}
    }
    let matches = matches.into_iter().take(options.count.unwrap_or(usize::MAX));
    match options.destination {
        Some(key) => store_members(tx, key, matches.map(|found| found.into_stored(options)).collect()),
        None => Ok(Reply::Array(matches.map(|found| found.into_reply(options, tx.protocol())).collect())),
    }
}

fn find(tx: &mut Transaction<'_>, query: &Query<'_>) -> Result<Vec<Match>> {
    let (index, mut matches) = (Collection::open(tx, query.key, SortedSet)?, Vec::new());
    let center = match query.center {
        _ if index.is_empty() => return Ok(matches),
        Center::Point(point) => point,
        Center::Member(member) => locate(tx, &index, member)?.ok_or(NO_SUCH_MEMBER)?,
    };
    for cell in center.cover(query.shape.reach(center)) {
        let [start, end] = [cell.start, cell.end].map(|hash| Position::before(Score::new(hash as f64)));
        for position in tx.transient(|tx| index.between(tx, &(start..end), Window::ALL))? {
            let point = point_of(position.score);
            if query.shape.contains(center, point) {
                tx.hold(1, query.key.len() + position.member.len())?;
                matches.push(Match { position, distance: sphere::distance(center, point) / query.unit });
                if query.results.any && query.results.count == Some(matches.len()) {
                    return Ok(matches);
                }
            }
        }
    }
    Ok(matches)
}
