//! What commands print: a table for people, JSON or YAML for programs, colours only where a terminal shows them.

mod collection;
mod encoding;
mod figure;
mod printer;
mod text;

pub use collection::CollectionView;
pub use encoding::{RecordView, TextField, TextOrBase64, bound, decode_base64, record_view};
pub use figure::{
    bytes, count, estimate, nanos, parse_bytes, parse_some_time, parse_time, percent, rate, record_count,
};
pub use printer::{ColorChoice, Format, Printer};
pub use text::{printable, printable_lines};
