//! What commands print: a table for people, JSON or YAML for programs, colours only where a terminal shows them.

mod collection;
mod figure;
mod printer;
mod text;

pub use collection::CollectionView;
pub use figure::{bytes, estimate, nanos, parse_bytes, parse_some_time, parse_time, percent, rate};
pub use printer::{ColorChoice, Format, Printer};
pub use text::{printable, printable_lines};
pub use thermocline_transfer::text::{
    RecordView, TextField, TextOrBase64, bound, count, decode_base64, record_count, record_view,
};
