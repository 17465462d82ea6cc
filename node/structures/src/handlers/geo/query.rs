//! The arguments of `GEOSEARCH`, `GEORADIUS` and their variants.

use bytes::Bytes;

use super::grid::Point;
use super::sphere::Shape;
use super::{parse_point, parse_unit};
use crate::args::Args;
use crate::error::{Error, Result, ensure};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Syntax {
    Radius,
    RadiusByMember,
    Search,
}

pub(super) enum Center<'a> {
    Point(Point),
    Member(&'a Bytes),
}

#[derive(Clone, Copy)]
pub(super) enum Order {
    Ascending,
    Descending,
}

pub(super) struct Query<'a> {
    pub key: &'a Bytes,
    pub center: Center<'a>,
    pub shape: Shape,
    /// Meters per unit of the reported distances.
    pub unit: f64,
    pub results: ResultOptions<'a>,
}

#[derive(Default)]
pub(super) struct ResultOptions<'a> {
    pub order: Option<Order>,
    pub count: Option<usize>,
    /// Any `count` matches will do, not only the nearest.
    pub any: bool,
    pub with_distance: bool,
    pub with_hash: bool,
    pub with_coordinates: bool,
    pub destination: Option<&'a Bytes>,
    pub stores_distance: bool,
}

impl<'a> Query<'a> {
    pub(super) fn parse(mut args: Args<'a>, syntax: Syntax, may_store: bool) -> Result<Self> {
        let is_search = syntax == Syntax::Search;
        let destination = (is_search && may_store).then(|| args.bytes()).transpose()?;
        let (key, mut results) = (args.bytes()?, ResultOptions { destination, ..ResultOptions::default() });
        let mut center = match syntax {
            Syntax::Radius => Some(Center::Point(parse_point(&mut args)?)),
            Syntax::RadiusByMember => Some(Center::Member(args.bytes()?)),
            Syntax::Search => None,
        };
        let mut area = (!is_search).then(|| parse_circle(&mut args)).transpose()?;
        while args.more() {
            if center.is_none() && args.option("frommember", 1) {
                center = Some(Center::Member(args.bytes()?));
            } else if center.is_none() && args.option("fromlonlat", 2) {
                center = Some(Center::Point(parse_point(&mut args)?));
            } else if area.is_none() && args.option("byradius", 2) {
                area = Some(parse_circle(&mut args)?);
            } else if area.is_none() && args.option("bybox", 3) {
                area = Some(parse_box(&mut args)?);
            } else if may_store && is_search && args.flag("storedist") {
                results.stores_distance = true;
            } else if may_store
                && !is_search
                && let Ok(stores_distance) = args.choice(STORE_OPTIONS)
            {
                (results.destination, results.stores_distance) = (Some(args.bytes()?), stores_distance);
            } else {
                results.parse_one(&mut args)?;
            }
        }
        if results.destination.is_some() && results.has_details() {
            let store = if is_search { "GEOSEARCHSTORE" } else { "STORE option in GEORADIUS" };
            return Err(format!("ERR {store} is not compatible with WITHDIST, WITHHASH and WITHCOORD options").into());
        }
        let missing = |options| format!("ERR exactly one of {options} can be specified for {}", args.command);
        let center = center.ok_or_else(|| missing("FROMMEMBER or FROMLONLAT"))?;
        let (shape, unit) = area.ok_or_else(|| missing("BYRADIUS and BYBOX"))?;
        ensure(!results.any || results.count.is_some(), Error::new("ERR the ANY argument requires COUNT argument"))?;
        if results.count.is_some() && !results.any {
            results.order.get_or_insert(Order::Ascending);
        }
        Ok(Self { key, center, shape, unit, results })
    }
}

impl ResultOptions<'_> {
    pub(super) fn has_details(&self) -> bool {
        self.with_distance || self.with_hash || self.with_coordinates
    }

    fn parse_one(&mut self, args: &mut Args<'_>) -> Result<()> {
        if args.flag("withdist") {
            self.with_distance = true;
        } else if args.flag("withhash") {
            self.with_hash = true;
        } else if args.flag("withcoord") {
            self.with_coordinates = true;
        } else if args.flag("any") {
            self.any = true;
        } else if args.option("count", 1) {
            self.count = usize::try_from(args.integer()?).ok().filter(|count| *count > 0);
            ensure(self.count.is_some(), Error::new("ERR COUNT must be > 0"))?;
        } else {
            self.order = Some(args.choice(&[("asc", Order::Ascending), ("desc", Order::Descending)])?);
        }
        Ok(())
    }
}

/// The options that name a destination, and whether it gets distances as scores.
const STORE_OPTIONS: &[(&str, bool)] = &[("store", false), ("storedist", true)];

/// The destination of a `GEORADIUS` variant whose options start at `first_option`, if it has one.
pub(super) fn destination(words: &[Bytes], first_option: usize) -> &[Bytes] {
    let (mut args, mut found) = (Args::new("", words.get(first_option..).unwrap_or_default()), &[][..]);
    while args.more() {
        let is_store = args.choice(STORE_OPTIONS).is_ok();
        if let Ok(word) = args.several(1)
            && is_store
        {
            found = word;
        }
    }
    found
}

fn parse_length(args: &mut Args<'_>, name: &str) -> Result<f64> {
    args.double().map_err(|_| format!("ERR need numeric {name}").into())
}

fn parse_circle(args: &mut Args<'_>) -> Result<(Shape, f64)> {
    let radius = parse_length(args, "radius")?;
    ensure(radius >= 0.0, Error::new("ERR radius cannot be negative"))?;
    parse_unit(args).map(|unit| (Shape::Circle { radius: radius * unit }, unit))
}

fn parse_box(args: &mut Args<'_>) -> Result<(Shape, f64)> {
    let (width, height) = (parse_length(args, "width")?, parse_length(args, "height")?);
    ensure(width >= 0.0 && height >= 0.0, Error::new("ERR height or width cannot be negative"))?;
    parse_unit(args).map(|unit| (Shape::Box { width: width * unit, height: height * unit }, unit))
}
