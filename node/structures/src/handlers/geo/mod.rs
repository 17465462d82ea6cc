//! Geospatial commands. An index is a sorted set whose scores are geohashes.

mod grid;
mod query;
mod search;
mod sphere;
#[cfg(test)]
mod tests;

use bytes::Bytes;

use self::grid::Point;
use self::query::Syntax::{Radius, RadiusByMember, Search};
use crate::args::Args;
use crate::collection::{Collection, Score};
use crate::command::MovableKeys::Found;
use crate::command::{Command, adds, read};
use crate::error::{Error, Result, ensure};
use crate::layout::Type::SortedSet;
use crate::transaction::Transaction;
use crate::{Protocol, Reply};

const ORDER: &str = "Unsorted results are in geohash order.";

pub(super) const COMMANDS: &[Command] = &[
    adds("geoadd", -5, geoadd),
    read("geodist", -4, geodist),
    read("geohash", -2, |tx, args| describe(tx, args, &Reply::Null, |point| Reply::bulk(point.standard_geohash()))),
    read("geopos", -2, geopos),
    adds("georadius", -6, |tx, args| search::run(tx, args, Radius, true))
        .movable(Found(|words| query::destination(words, 6)))
        .differs(ORDER),
    read("georadius_ro", -6, |tx, args| search::run(tx, args, Radius, false)).differs(ORDER),
    adds("georadiusbymember", -5, |tx, args| search::run(tx, args, RadiusByMember, true))
        .movable(Found(|words| query::destination(words, 5)))
        .differs(ORDER),
    read("georadiusbymember_ro", -5, |tx, args| search::run(tx, args, RadiusByMember, false)).differs(ORDER),
    read("geosearch", -7, |tx, args| search::run(tx, args, Search, false)).differs(ORDER),
    adds("geosearchstore", -8, |tx, args| search::run(tx, args, Search, true)).keys_to(2),
];

fn parse_point(args: &mut Args<'_>) -> Result<Point> {
    let point = Point { longitude: args.double()?, latitude: args.double()? };
    if !point.is_valid() {
        return Err(format!("ERR invalid longitude,latitude pair {:.6},{:.6}", point.longitude, point.latitude).into());
    }
    Ok(point)
}

/// Returns the meters per unit.
fn parse_unit(args: &mut Args<'_>) -> Result<f64> {
    args.choice(&[("m", 1.0), ("km", 1000.0), ("ft", 0.3048), ("mi", 1609.34)])
        .map_err(|_| Error::new("ERR unsupported unit provided. please use M, KM, FT, MI"))
}

fn point_of(score: Score) -> Point {
    Point::from_hash(score.value() as u64)
}

fn locate(tx: &mut Transaction<'_>, index: &Collection, member: &Bytes) -> Result<Option<Point>> {
    Ok(index.score(tx, member)?.map(point_of))
}

fn geopos(tx: &mut Transaction<'_>, args: Args<'_>) -> Result<Reply> {
    let protocol = tx.protocol();
    describe(tx, args, &Reply::NullArray, |point| coordinates_reply(point, protocol))
}

/// RESP2 clients see the text, which has 17 decimals in Redis.
fn coordinates_reply(point: Point, protocol: Protocol) -> Reply {
    let coordinate = |degrees: f64| match protocol {
        Protocol::Resp2 => Reply::bulk(format!("{degrees:.17}").trim_end_matches('0').trim_end_matches('.').to_owned()),
        Protocol::Resp3 => Reply::Double(degrees),
    };
    Reply::Array(vec![coordinate(point.longitude), coordinate(point.latitude)])
}

fn distance_reply(distance: f64) -> Reply {
    Reply::bulk(format!("{distance:.4}"))
}

fn geoadd(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, [nx, xx, count_changed]) = (args.bytes()?, args.flags(["nx", "xx", "ch"]));
    ensure(args.more() && args.rest.len().is_multiple_of(3) && !(nx && xx), Error::SYNTAX)?;
    let mut members = Vec::new();
    while args.more() {
        members.push((Score::new(parse_point(&mut args)?.hash() as f64), args.bytes()?));
    }
    let (mut index, mut count) = (Collection::open(tx, key, SortedSet)?, 0);
    index.prefetch(tx, members.iter().map(|(_, member)| *member))?;
    for (score, member) in members {
        if index.score(tx, member)?.map_or(!xx, |current| !nx && current != score) {
            count += i64::from(index.insert(tx, member, score.encode())? || count_changed);
        }
    }
    index.save(tx)?;
    Ok(Reply::Integer(count))
}

fn geodist(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, from, to) = (args.bytes()?, args.bytes()?, args.bytes()?);
    ensure(args.rest.len() <= 1, Error::SYNTAX)?;
    let unit = if args.more() { parse_unit(&mut args)? } else { 1.0 };
    let index = Collection::open(tx, key, SortedSet)?;
    let ends = locate(tx, &index, from)?.zip(locate(tx, &index, to)?);
    Ok(ends.map_or(Reply::Null, |(from, to)| distance_reply(sphere::distance(from, to) / unit)))
}

fn describe(
    tx: &mut Transaction<'_>,
    mut args: Args<'_>,
    missing: &Reply,
    reply: impl Fn(Point) -> Reply,
) -> Result<Reply> {
    let index = Collection::open(tx, args.bytes()?, SortedSet)?;
    index.prefetch(tx, args.rest)?;
    let replies =
        args.rest.iter().map(|member| Ok(locate(tx, &index, member)?.map_or_else(|| missing.clone(), &reply)));
    replies.collect::<Result<_>>().map(Reply::Array)
}
